package kvwatch

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// TestWhatALogOnceAllowedStaysKnown: an operator edits a log under a watch, and reverts the edit. What was lost stays lost, so
// the watch keeps the worst settings that it read: that the log evicts, and the lowest age limit.
func TestWhatALogOnceAllowedStaysKnown(t *testing.T) {
	ctx := testkit.Context(t)
	nc, err := natstest.New(t).Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "b"}); err != nil {
		t.Fatal(err)
	}
	newError := func(r *jsclient.Refusal) error { return jsclient.WithCode(errors.New(r.Description), r.ErrCode) }
	stream := kvstream.New(kvstream.Config{API: jsclient.New(js, time.Minute, newError), Name: "KV_b", Bucket: "b"})
	edit := func(change func(*jetstream.StreamConfig)) {
		t.Helper()
		s, err := js.Stream(ctx, "KV_b")
		if err != nil {
			t.Fatal(err)
		}
		c := s.CachedInfo().Config
		change(&c)
		if _, err := js.UpdateStream(ctx, c); err != nil {
			t.Fatal(err)
		}
	}
	begin := func() *watch {
		t.Helper()
		info, err := stream.API.StreamInfo(ctx, stream.Name)
		if err != nil {
			t.Fatal(err)
		}
		return New(nil, stream, Config{}).newWatch(kv.OpenRequest{}, info)
	}
	read := func(w *watch) (evicts bool, limit time.Duration) {
		t.Helper()
		if _, err := w.bounds(ctx); err != nil {
			t.Fatal(err)
		}
		return w.risk.Possible(), w.risk.Floor().Life
	}
	w := begin()
	if evicts, _ := read(w); evicts {
		t.Error("a bucket that keeps everything evicts")
	}
	edit(func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour })
	if evicts, _ := read(w); !evicts {
		t.Error("with a limit it evicts nothing")
	}
	limited := begin()
	edit(func(c *jetstream.StreamConfig) { c.MaxAge = 10 * time.Minute })
	read(limited)
	edit(func(c *jetstream.StreamConfig) { c.MaxAge = 2 * time.Hour })
	if evicts, limit := read(limited); !evicts || limit != 10*time.Minute {
		t.Errorf("with a limit that was lower: evicts %t, %v", evicts, limit)
	}
	edit(func(c *jetstream.StreamConfig) { c.MaxAge = 0 })
	if evicts, _ := read(w); !evicts {
		t.Error("without a limit any more, what it took is forgotten")
	}
	if evicts, _ := read(begin()); evicts {
		t.Error("a watch that begins now has it too")
	}
}
