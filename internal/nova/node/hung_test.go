package node

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// The requests of an election end after its TTL, which may be shorter than ForwardTimeout. They may be the stream's only
// requests, since the elected writer stops when its heartbeats fail.
func TestHungLeaderIsReplacedThoughEveryCallerLeaves(t *testing.T) {
	t.Parallel()
	ctx, elected := testkit.Context(t), nova.Addr{Namespace: "demo", Stream: "elected"}
	nc := testkit.Value(natstest.New(t).Connect(nats.ReconnectBufSize(-1)))
	defer nc.Close()
	o := Options{ForwardTimeout: 500 * time.Millisecond, Logger: testkit.Logger(t, "nova")} // this timeout must expire
	n := testkit.Value(New(nc, testkit.Value(jetstream.New(nc)), o))
	defer func() { testkit.Must(t, n.Close(testkit.Context(t))) }()
	testkit.Must(t, n.Create(ctx, elected, jslog.Config{Memory: true}))
	s := testkit.Value(n.Stream(ctx, elected))

	// The leader never answers. A caller leaves as soon as its request has arrived there.
	var leave atomic.Pointer[context.CancelFunc]
	var left atomic.Bool
	testkit.Value(nc.Subscribe(s.subject("hung"), func(m *nats.Msg) {
		if m.Header.Get(hdrOp) == opElect {
			left.Store(true)
			(*leave.Load())()
		}
	}))
	testkit.Value(s.log.TakeOver(ctx, "hung"))

	testkit.Retry(t, func() error {
		call, cancel := context.WithCancel(ctx)
		defer cancel()
		leave.Store(&cancel)
		_, err := s.Elect(call, Ballot{})
		return err
	})
	if !left.Load() {
		t.Error("no request went to the hung leader")
	}
}
