package owners

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
)

// keeper is a heartbeat bucket that has settings on a server.
type keeper interface {
	Keep(ctx context.Context, report func(error))
}

// Keep keeps the settings of the heartbeat bucket in line with those of b, once it exists. It calls report after each check.
func Keep(b Bucket, report func(error)) (stop func()) {
	return start(func(ctx context.Context) {
		for tries := 0; elect.Sleep(ctx, backoff.Double(time.Second, tries, refusedWait)); tries++ {
			beats, err := b.Heartbeats(ctx, false)
			if err != nil { // the session or the campaign reports it
				continue
			}
			if k, ok := beats.(keeper); ok {
				k.Keep(ctx, report)
			}
			return
		}
	})
}
