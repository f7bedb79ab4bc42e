package natskv_test

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// All watches meet an election at once, and a strict node without a watch is not ready. The server here claims three replicas,
// and gets no request for the stream's info while it plays an election.
func TestWatchOutlastsAnElection(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{})
		var replicas natstest.Replicas
		replicas.Claimed.Store(true)
		nc := testkit.Value(natstest.Connect(r.URL(), replicas.Tap(r.Server, "KV_b")))
		t.Cleanup(nc.Close)
		b := testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "b", natskv.BucketConfig{}))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w, ended := watched{openWatch(t, b, kv.OpenRequest{})}, make(chan error, 1)
		go func() {
			_, err := w.read(ctx, ^uint64(0))
			ended <- err
		}()

		const longestElection = 10 * time.Second
		for i := range 10 { // at other moments between two probes
			time.Sleep(5*time.Second + time.Duration(i)*300*time.Millisecond)
			replicas.Electing.Store(true)
			time.Sleep(longestElection)
			replicas.Electing.Store(false)
		}
		time.Sleep(5 * time.Second)
		if len(ended) > 0 {
			t.Fatalf("an election has ended the watch: %v", <-ended)
		}

		replicas.Electing.Store(true)
		began := time.Now()
		wantErr(t, testkit.Receive(t, "the end of a watch whose bucket gets no primary", ended), kv.ErrWatchLost)
		if took := time.Since(began); took > 16*time.Second {
			t.Errorf("a bucket without a primary was noticed after %v of virtual time", took)
		}
	})
}

func TestAClientLeavesItsServerOnlyAfterAnElectionWouldHaveEnded(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{})
		var replicas natstest.Replicas
		replicas.Claimed.Store(true)
		// The tap takes the place of both addresses.
		nc := testkit.Value(natstest.Connect("nats://a.invalid,nats://b.invalid", replicas.Tap(r.Server, "KV_b"),
			nats.SkipHostLookup()))
		t.Cleanup(nc.Close)
		js := testkit.Value(jetstream.New(nc))
		b := testkit.Value(natskv.Bind(testkit.Context(t), js, "b", natskv.BucketConfig{}))
		for _, c := range []struct {
			silence time.Duration
			moves   uint64
		}{{5 * time.Second, 0}, {10200 * time.Millisecond, 0}, {12 * time.Second, 1}} {
			replicas.Electing.Store(true)
			time.AfterFunc(c.silence, func() { replicas.Electing.Store(false) })
			testkit.Value(b.Info(testkit.Context(t)))
			if got := nc.Stats().Reconnects; got != c.moves {
				t.Errorf("after %v without a leader the client has moved %d times, want %d", c.silence, got, c.moves)
			}
		}
	})
}
