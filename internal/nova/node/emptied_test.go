package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// emptied returns a stream that has lost its messages. Its node waits an hour for a frame that a stale read may hide.
func emptied(ctx context.Context, t *testing.T, s *natstest.Server, c jslog.Config) (*Stream, jetstream.JetStream) {
	t.Helper()
	n, nc := testNodeWith(t, s, Options{AckTimeout: time.Hour, RetryFor: testkit.Patience})
	testkit.Must(t, n.Create(ctx, addr, c))
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	raw, err := js.Stream(ctx, jslog.StreamName(addr))
	testkit.Must(t, err)
	testkit.Must(t, raw.Purge(ctx))
	return stream(t, n), js
}

func TestAnEmptiedStreamFailsAtOnce(t *testing.T) {
	ctx := testkit.Context(t)
	s, _ := emptied(ctx, t, natstest.New(t), jslog.Config{})
	for range 3 {
		_, err := s.Append(ctx, one("a"))
		if !errors.Is(err, jslog.ErrEmptied) || ErrorOf(err).Code != nova.CodeDataLoss {
			t.Fatalf("an append: %v", err)
		}
		testkit.Must(t, s.n.Ready(ctx))
	}
}

// TestAnEmptiedStreamWithReplicasLeavesTheNodeReady: its producer gives up while the takeover still waits for a frame.
func TestAnEmptiedStreamWithReplicasLeavesTheNodeReady(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	ctx := testkit.Context(t)
	s, _ := emptied(ctx, t, natstest.NewCluster(t, 3).Servers[0], jslog.Config{Replicas: 3, Memory: true})
	if err := s.log.CheckEmptied(ctx); err == nil || !strings.HasSuffix(err.Error(), " with --replicas=3 --memory") {
		t.Errorf("the remedy lacks the settings: %v", err)
	}
	for range 3 {
		brief, cancel := context.WithTimeout(ctx, 20*time.Millisecond) // Real time: it ends a call that can't succeed.
		_, err := s.Append(brief, one("a"))
		cancel()
		if err == nil || !s.suspect.Load() {
			t.Fatalf("the append left nothing for Ready to check: %v", err)
		}
		testkit.Must(t, s.n.Ready(ctx))
	}
}

// TestANewStreamIsNotTakenForAnEmptiedOne: a node still knows the old stream, and the new one has no first frame yet.
func TestANewStreamIsNotTakenForAnEmptiedOne(t *testing.T) {
	ctx := testkit.Context(t)
	s, js := emptied(ctx, t, natstest.New(t), jslog.Config{})
	raw, err := js.Stream(ctx, jslog.StreamName(addr))
	testkit.Must(t, err)
	config := raw.CachedInfo().Config
	config.DenyDelete, config.Metadata["nova.creation"] = false, "another"
	testkit.Must(t, js.DeleteStream(ctx, config.Name))
	_, err = js.CreateStream(ctx, config)
	testkit.Must(t, err)
	if r, err := s.Append(ctx, one("a")); err != nil || r.Start.SeqNum != 0 {
		t.Errorf("%+v, %v", r, err)
	}
}
