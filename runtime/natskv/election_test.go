package natskv_test

import (
	"context"
	"testing"
	"time"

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
