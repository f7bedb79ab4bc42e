package life

import (
	"context"
	"errors"

	"github.com/typedfold/fold/internal/proof/life/record"
)

func restartServer(ctx context.Context, w *world, c choice) error {
	return w.disturbServer(ctx, c, "restart", func(s *server) error {
		if err := s.stop(ctx); err != nil {
			return err
		}
		return w.startServer(ctx, s)
	})
}

func killServer(ctx context.Context, w *world, c choice) error {
	return w.disturbServer(ctx, c, "kill", func(s *server) error {
		s.kill()
		if err := sleep(ctx, c.length); err != nil {
			return err
		}
		return w.startServer(ctx, s)
	})
}

func pauseServer(ctx context.Context, w *world, c choice) error {
	return w.disturbServer(ctx, c, "pause", func(s *server) error { return s.process.pauseFor(ctx, c.length) })
}

// disturbServer does something to the leader of one of the buckets, and waits until the cluster is whole again.
func (w *world) disturbServer(ctx context.Context, c choice, what string, disturb func(*server) error) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	bucket := record.Buckets[c.pick%len(record.Buckets)]
	s, err := w.leaderOf(ctx, bucket)
	if err != nil {
		return err
	}
	w.logf("%s %s, which leads %s", what, s.name, bucket)
	return w.during(record.Record{Kind: record.ServerFault}, func() error {
		return errors.Join(disturb(s), w.awaitWhole(ctx, record.Buckets))
	})
}
