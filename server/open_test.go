package server_test

import (
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	natsserver "github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

// TestOpenAsksAgain: a cluster in an election leaves a request unanswered. The node asks again and starts, instead of waiting for
// that answer until its deadline.
func TestOpenAsksAgain(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		s := natstest.New(t, natstest.Options{Tune: func(o *natsserver.Options) { o.JetStream = false }})
		nc := testkit.Value(s.Connect())
		t.Cleanup(nc.Close)
		var asked atomic.Int32
		if _, err := nc.Subscribe("$JS.API.INFO", func(m *nats.Msg) {
			if asked.Add(1) > 1 {
				_ = m.Respond([]byte(`{"type":"io.nats.jetstream.api.v1.account_info_response"}`))
			}
		}); err != nil {
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		node, err := server.Open(ctx, configOf(s), server.Options{Logger: testkit.Logger(t, "nova")})
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		if asked.Load() < 2 {
			t.Errorf("it asked %d times", asked.Load())
		}
	})
}
