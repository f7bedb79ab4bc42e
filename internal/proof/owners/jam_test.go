package owners

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The connection is the user's own. It passes nothing for two TTLs.
func TestHeartbeatsPassAJammedConnection(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const ttl = 6 * time.Second
	for name, hold := range map[string]func(*natstest.Dialer) func(){"download": (*natstest.Dialer).Download, "upload": (*natstest.Dialer).Upload} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, jam := natstest.New(t), new(natstest.Dialer)
			free, jammed := testkit.Value(s.Connect()), testkit.Value(s.Connect(nats.SetCustomDialer(jam)))
			t.Cleanup(free.Close)
			t.Cleanup(jammed.Close)
			open := func(nc *nats.Conn, name string) *natskv.Bucket {
				return testkit.Value(natskv.Open(testkit.Context(t), testkit.Value(jetstream.New(nc)), name, natskv.BucketConfig{}))
			}
			hub := startNode(t, open(free, "tunnels"))
			hub.own("hub", 1, ttl)
			edge := startNode(t, open(jammed, "tunnels")).own("edge", 1, ttl)
			term := testkit.Value(startNode(t, open(jammed, "control")).Campaign(testkit.Context(t), ttl))
			held := edge.Context()

			defer hold(jam)()
			select {
			case <-held.Done():
				t.Errorf("the session may be lost: %v", context.Cause(held))
			case <-term.Context().Done():
				t.Errorf("the term has ended: %v", context.Cause(term.Context()))
			case <-time.After(2 * ttl):
			}
			if rows := hub.rows(); rows != 2 {
				t.Errorf("%d rows, want 2", rows)
			}
		})
	}
}
