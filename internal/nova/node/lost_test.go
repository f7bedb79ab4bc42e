package node

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestABatchThatCantBeSentLeavesNoneWithoutAnAnswer: the connection to the leader is lost with the answer to one batch, and the
// next batch detects that. The first gets an unknown outcome.
func TestABatchThatCantBeSentLeavesNoneWithoutAnAnswer(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	a, _ := testNode(t, srv)
	if err := a.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream(t, a).ReadState(ctx); err != nil { // it leads
		t.Fatal(err)
	}
	nc, err := srv.Connect(nats.ReconnectBufSize(-1))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	b, err := New(nc, js, Options{ForwardTimeout: testkit.Patience, Logger: testkit.Logger(t, "nova")})
	if err != nil {
		t.Fatal(err)
	}
	s, err := stream(t, b).OpenSession(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	f, ok := s.s.(*remoteSession)
	if !ok {
		t.Fatalf("the session is a %T", s.s)
	}
	if err := f.sub.Unsubscribe(); err != nil { // the answer is lost
		t.Fatal(err)
	}
	onFenced := make(chan sequencer.Result, 1)
	one := []nova.Record{{Body: []byte("a")}}
	if err := s.Submit(ctx, one, nil, func(r sequencer.Result) { onFenced <- r }); err != nil {
		t.Fatal(err)
	}
	nc.Close()
	if err := s.Submit(ctx, one, nil, func(sequencer.Result) { t.Error("what was not sent has no answer") }); err == nil {
		t.Fatal("a batch was sent over a connection that is closed")
	}
	b.o.ForwardTimeout = 10 * time.Millisecond // only now, so that opening the session does not race with it
	if !f.timer.Reset(0) {
		t.Fatal("the failed send stopped the session's timer")
	}
	select {
	case r := <-onFenced:
		var away *nova.Error
		if !errors.As(r.Err, &away) || away.Code != nova.CodeUnavailable || !away.Indefinite() {
			t.Errorf("%v", r.Err)
		}
	case <-ctx.Done():
		t.Fatal("the first batch has no answer")
	}
}
