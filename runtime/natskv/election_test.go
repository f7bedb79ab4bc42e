package natskv_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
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

		// At exactly 10 s, the end of an election could race with a request that is repeated at that virtual instant.
		const longestElection = 10*time.Second - time.Millisecond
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

// twoServers connects to one server first, and to another one from then on.
type twoServers struct {
	first, later nats.Options
	dials        atomic.Int32
}

func (s *twoServers) InProcessConn() (net.Conn, error) {
	if s.dials.Add(1) == 1 {
		return s.first.InProcessServer.InProcessConn()
	}
	return s.later.InProcessServer.InProcessConn()
}

func TestAClientLeavesEarlyOnlyIfAnotherServerReachesTheLeader(t *testing.T) {
	for name, c := range map[string]struct {
		electing bool
		moves    uint64
	}{"cut off": {false, 1}, "election": {true, 0}} {
		natstest.Virtual(t, func(t *testing.T) {
			var here, there natstest.Replicas
			var servers twoServers
			here.Claimed.Store(true)
			testkit.Must(t, here.Tap(newRig(t, natskv.BucketConfig{}).Server, "KV_b")(&servers.first))
			testkit.Must(t, there.Tap(newRig(t, natskv.BucketConfig{}).Server, "KV_b")(&servers.later))
			nc := testkit.Value(natstest.Connect("nats://a.invalid,nats://b.invalid", nats.InProcessServer(&servers),
				nats.SkipHostLookup()))
			t.Cleanup(nc.Close)
			js := testkit.Value(jetstream.New(nc))
			b := testkit.Value(natskv.Bind(testkit.Context(t), js, "b", natskv.BucketConfig{}))

			here.Electing.Store(true)
			there.Electing.Store(c.electing)
			ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
			defer cancel()
			var callers sync.WaitGroup
			for range 10 {
				callers.Go(func() {
					if _, err := b.Info(ctx); (err != nil) != c.electing {
						t.Errorf("%s: Info returns %v, want an error only in an election", name, err)
					}
				})
			}
			callers.Wait()
			const wantDials = 3 // the first, a probe, and the move or a second probe
			if moves, dials := nc.Stats().Reconnects, servers.dials.Load(); moves != c.moves || dials != wantDials {
				t.Errorf("%s: %d moves and %d dials, want %d and %d", name, moves, dials, c.moves, wantDials)
			}
		})
	}
}
