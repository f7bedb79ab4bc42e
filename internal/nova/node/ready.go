package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
)

const (
	// readyTimeout bounds Ready.
	readyTimeout = 2 * time.Second
	// probeTimeout bounds a test write. It outlasts Ready, since it may have to take the stream over from a dead node.
	probeTimeout = 30 * time.Second
)

// Ping asks JetStream once whether it is available.
func (n *Node) Ping(ctx context.Context) error {
	if n.nc.IsConnected() {
		return n.logs.Ping(ctx)
	}
	if err := n.nc.LastError(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotConnected, err)
	}
	return ErrNotConnected
}

// ErrNotConnected means that the connection to NATS is down.
var ErrNotConnected = errors.New("not connected")

// Ready returns nil when JetStream answers and every stream on which a request failed accepts writes again. It tests
// that itself, so a node that gets no calls becomes ready too. Concurrent callers share their requests.
func (n *Node) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("no answer within %v", readyTimeout))
	defer cancel()
	if err := await(ctx, n.probe("", n.Ping)); err != nil {
		return fmt.Errorf("NATS is unavailable: %w", err)
	}
	probes := map[nova.Addr]<-chan singleflight.Result{}
	n.mu.Lock()
	for a, s := range n.streams {
		if s.suspect.Load() {
			probes[a] = n.probe(a.String(), s.writable)
		}
	}
	n.mu.Unlock()
	for a, result := range probes {
		if err := await(ctx, result); err != nil {
			return fmt.Errorf("%s accepts no writes: %w", a, err)
		}
	}
	return nil
}

// probe starts f, unless it runs already under that key.
func (n *Node) probe(key string, f func(context.Context) error) <-chan singleflight.Result {
	return n.probes.DoChan(key, func() (_ any, err error) {
		until(n.done, probeTimeout, func(ctx context.Context) { err = f(ctx) })
		return nil, err
	})
}

func await(ctx context.Context, result <-chan singleflight.Result) error {
	select {
	case r := <-result:
		return r.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// writable has the leader write to the log. A stream that is gone, damaged or forbidden is no outage, and does not count.
func (s *Stream) writable(ctx context.Context) error {
	err := s.log.CheckEmptied(ctx) // a takeover can need longer than readyTimeout to find that out
	if !errors.Is(err, jslog.ErrEmptied) {
		_, err = s.confirmState(ctx)
	}
	if err != nil && !errors.Is(err, jslog.ErrNotFound) && !errors.Is(err, jslog.ErrDamaged) && !jslog.PublishDenied(err) {
		return err
	}
	s.suspect.Store(false)
	return nil
}
