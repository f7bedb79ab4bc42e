package node

import (
	"errors"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestALogThatIsAwayIsUnavailable: a node that has not served a stream yet and can't reach its log reports that nothing was
// written, which differs from a missing stream.
func TestALogThatIsAwayIsUnavailable(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	if _, err := n.Stream(ctx, addr); !errors.Is(err, jslog.ErrNotFound) {
		t.Errorf("a stream that is not there: %v", err)
	}
	s := natstest.New(t, natstest.Options{Tune: func(o *natsserver.Options) { o.JetStream = false }})
	n, nc := testNodeWith(t, s, Options{RetryFor: time.Second})
	if _, err := nc.Subscribe("$JS.API.STREAM.INFO.>", func(*nats.Msg) {}); err != nil { // it never answers
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	_, err := n.Stream(ctx, addr)
	var away *nova.Error
	if !errors.As(err, &away) || away.Code != nova.CodeUnavailable || away.Indefinite() {
		t.Errorf("a log that does not answer: %v", err)
	}
}
