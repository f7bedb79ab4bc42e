package owners

import (
	"context"
	"fmt"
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
	t.Parallel()
	for name, hold := range map[string]func(*natstest.Dialer) func(){"download": (*natstest.Dialer).Download, "upload": (*natstest.Dialer).Upload} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Virtual time would not pass here: the client holds a mutex while its write is blocked.
			retryAfterStalls(t, func() error { return outlastJam(t, hold) })
		})
	}
}

// outlastJam returns an error unless a session and a term last through a jam.
func outlastJam(t *testing.T, hold func(*natstest.Dialer) (release func())) error {
	const ttl = 6 * time.Second
	s, jam := natstest.New(t), new(natstest.Dialer)
	free, jammed := jetStreamAt(t, s.URL()), jetStreamAt(t, s.URL(), nats.SetCustomDialer(jam))
	open := func(js jetstream.JetStream, name string) *natskv.Bucket {
		return testkit.Value(natskv.Open(testkit.Context(t), js, name, natskv.BucketConfig{}))
	}
	hub := startNode(t, open(free, "tunnels"))
	hub.own("hub", 1, ttl)
	edge := startNode(t, open(jammed, "tunnels")).own("edge", 1, ttl)
	term := testkit.Value(startNode(t, open(jammed, "control")).Campaign(testkit.Context(t), ttl))
	held := edge.Context()

	defer hold(jam)()
	select {
	case <-held.Done():
		return fmt.Errorf("the session may be lost: %w", context.Cause(held))
	case <-term.Context().Done():
		return fmt.Errorf("the term has ended: %w", context.Cause(term.Context()))
	case <-time.After(2 * ttl): // Real time: the length of the fault.
	}
	if rows := hub.rows(); rows != 2 {
		return fmt.Errorf("%d rows, want 2", rows)
	}
	return nil
}
