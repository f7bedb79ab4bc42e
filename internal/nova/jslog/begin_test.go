package jslog

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// A log that is marked as begun without its first frame counts as emptied for good.
func TestARefusedFirstFrameIsSentUntilTheLogHasIt(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *natsserver.Options) { o.JetStream = false }})
	ctx, nc := testkit.Context(t), connect(t, s.Connect)
	const info = `{"config":{"name":"NOVA=demo=events","num_replicas":3,"metadata":{"nova.controls":"2"}},
		"state":{"last_seq":%d}}`
	var sent atomic.Int32
	testkit.Value(nc.Subscribe("$JS.API.STREAM.INFO.>", func(m *nats.Msg) {
		_ = m.Respond(fmt.Appendf(nil, info, sent.Load()/2)) // the current stream leader gets the second attempt
	}))
	testkit.Value(nc.Subscribe("nova.demo.events.r", func(m *nats.Msg) {
		sent.Add(1)
		_ = m.Respond([]byte(`{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 1"}}`))
	}))
	c := NewClient(nc, testkit.Value(jetstream.New(nc)), time.Minute)
	l := testkit.Value(c.Open(ctx, nova.Addr{Namespace: "demo", Stream: "events"}))
	if err := l.first(ctx, l.stream.CachedInfo().Config); err != nil || sent.Load() != 2 {
		t.Errorf("%d attempts, %v", sent.Load(), err)
	}
}
