package sequencer

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var addr = nova.Addr{Namespace: "demo", Stream: "events"}

func connect(t *testing.T) (*nats.Conn, jetstream.JetStream) {
	t.Helper()
	nc, err := natstest.New(t, natstest.Options{}).Connect(nats.ReconnectBufSize(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return nc, js
}

// TestRecreatedStream: a leader whose stream was deleted and re-created writes nothing into the new one, even if all sequences
// match.
func TestRecreatedStream(t *testing.T) {
	ctx := testkit.Context(t)
	nc, js := connect(t)
	begin := func(node string) (*jslog.Log, *Leader) {
		log, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{Memory: true})
		if err != nil {
			t.Fatal(err)
		}
		return log, start(t, log, node)
	}
	_, one := begin("one")
	if _, err := one.Fence(ctx, "old"); err != nil {
		t.Fatal(err)
	}
	if err := js.DeleteStream(ctx, jslog.StreamName(addr)); err != nil {
		t.Fatal(err)
	}
	log, two := begin("two")
	if _, err := two.Append(ctx, Append{Records: bodies("a")}); err != nil {
		t.Fatal(err)
	}
	if st, err := one.ReadState(ctx); err == nil {
		t.Errorf("the leader of the deleted stream is at %+v", st)
	}
	if _, err := one.Append(ctx, Append{Records: bodies("b")}); nova.As(err, nova.CodeUnavailable) == nil {
		t.Errorf("it appends: %v", err)
	}
	if _, err := two.Append(ctx, Append{Records: bodies("c")}); err != nil {
		t.Error(err)
	}
	frames(t, log)
}

// TestRecreatedLog: a log that was opened before its stream was re-created with other control subjects can't take over.
func TestRecreatedLog(t *testing.T) {
	ctx := testkit.Context(t)
	nc, js := connect(t)
	old, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{Memory: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := js.DeleteStream(ctx, jslog.StreamName(addr)); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(ctx, OfJetStream(old), Options{Node: "one"}); !errors.Is(err, jslog.ErrNotFound) {
		t.Errorf("a leader of a stream that is gone: %v", err)
	}
	log, err := jslog.NewClient(nc, js, 0).Create(ctx, addr, jslog.Config{Memory: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Start(ctx, OfJetStream(old), Options{Node: "one"}); !errors.Is(err, jslog.ErrNotFound) {
		t.Errorf("a leader of a re-created stream: %v", err)
	}
	if _, err := start(t, log, "two").Append(ctx, Append{Records: bodies("a")}); err != nil {
		t.Error(err)
	}
}
