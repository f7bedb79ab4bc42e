package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/runtime/kv"
)

// catchUp waits for the tokens that were revoked while the router was down. Open waits only a few seconds for them,
// which is too short for a long backlog or a slow link. Without NATS, the stored routes must do.
func catchUp(ctx context.Context, nc *nats.Conn, db *database) error {
	for db.Status().Starting && nc.IsConnected() { // IsConnected waits for a dial that is in progress
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
	if db.Status().WatchUp {
		// Sync also finds a deleted route whose marker is gone. On a mirror it does only that, and is then unsupported.
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := db.Sync(limited); err != nil && !errors.Is(err, kv.ErrUnsupported) {
			slog.Warn("the routes may be old", "err", err)
		}
	}
	return ctx.Err()
}
