package node

import (
	"context"
	"strconv"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
)

const sessionTTL = 6 * time.Second

// own opens a session and registers this process's rows once. From then on it is up to the session to keep them.
func (n *node) own(ctx context.Context) {
	n.retry(ctx, "open a session", func(ctx context.Context) error {
		session, err := n.tunnels.OpenSession(ctx, sessionTTL, n.register)
		if err == nil {
			n.session.Store(session)
		}
		return err
	})
	n.retry(ctx, "register", func(ctx context.Context) error { return n.register(ctx, n.session.Load()) })
}

func (n *node) register(ctx context.Context, session *fold.Session) error {
	tunnels := n.tunnels.With(session).Tunnel
	for id := range record.RowsPerOwner {
		if _, err := tunnels.Put(ctx, &lifev1.Tunnel{Process: n.Process, Id: strconv.Itoa(id)}); err != nil {
			return err
		}
	}
	return nil
}

// retry calls try until it returns nil or ctx ends.
func (n *node) retry(ctx context.Context, what string, try func(context.Context) error) {
	for ctx.Err() == nil {
		bounded, cancel := context.WithTimeout(ctx, callTimeout)
		err := try(bounded)
		cancel()
		if err == nil {
			return
		}
		n.log.Warn("life: trying again to "+what, "err", err)
		pause(ctx, time.Second)
	}
}
