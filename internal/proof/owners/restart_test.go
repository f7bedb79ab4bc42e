package owners

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestARestartOfHalfATTLEndsNoSession(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		const ttl, sessions = 10 * time.Second, 8
		var held []context.Context
		for i := range sessions {
			options := natskv.ConnectOptions{URL: s.URL(), Extra: []nats.Option{s.Route()}} // with the default pauses
			js := testkit.Value(testkit.Value(natskv.Connect(t.Context(), options)).JetStream())
			t.Cleanup(js.Conn().Close)

			b := testkit.Value(natskv.Open(t.Context(), js, "tunnels", natskv.BucketConfig{}))
			held = append(held, startNode(t, b).own(fmt.Sprint("n", i), 1, ttl).Context())
			time.Sleep(ttl / 3 / sessions) // so that some heartbeats are nearly due when the server stops
		}

		for range 3 {
			s.Stop()
			time.Sleep(ttl / 2)
			testkit.Must(t, s.Restart())
			time.Sleep(ttl)
		}

		for i, ctx := range held {
			if ctx.Err() != nil {
				t.Errorf("session %d has ended, want it live: %v", i, context.Cause(ctx))
			}
		}
	})
}
