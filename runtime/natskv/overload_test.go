package natskv_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The length of a peak in round trips, its round trip, and the time after which its callers give up.
const peakTrips, peakTrip, peakPatience = 30, 200 * time.Millisecond, 1303 * time.Millisecond

// peak makes twice as many calls as fit into these slots.
func (s *busyService) peak(slots int, cancels bool, call func(ctx context.Context, key string) error) {
	t := s.t
	s.delay.Store(int64(peakTrip))
	try := func(key string) error {
		if cancels {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(peakPatience, cancel).Stop()
			return call(ctx, key)
		}
		ctx, cancel := context.WithTimeout(t.Context(), peakPatience)
		defer cancel()
		return call(ctx, key)
	}

	var all sync.WaitGroup
	var succeeded, unknown atomic.Int64
	end := time.Now().Add(peakTrips * peakTrip)
	for i := range 2 * slots * peakTrips {
		all.Go(func() {
			switch err := try(fmt.Sprint("k.", i)); {
			case err == nil && time.Now().Before(end):
				succeeded.Add(1)
			case errors.Is(err, kv.ErrOutcomeUnknown):
				unknown.Add(1)
			}
		})
		time.Sleep(peakTrip / time.Duration(2*slots))
	}

	ctx, cancel := context.WithTimeout(t.Context(), peakTrip)
	defer cancel()
	if _, err := s.near.bucket.WriteBatch(ctx, puts("a", "b")); err != nil {
		t.Errorf("another client's batch: got %v, want nil", err)
	}
	time.Sleep(time.Second)
	if err := try("after"); err != nil {
		t.Errorf("a second after the peak: got %v, want nil", err)
	}
	all.Wait()

	best := int64(slots * (peakTrips - 2))
	t.Logf("%d calls succeeded of %d that fit, and %d outcomes are unknown", succeeded.Load(), best, unknown.Load())
	if got, want := succeeded.Load(), best*4/5; got < want {
		t.Errorf("%d calls succeeded, want at least %d", got, want)
	}
	if got := unknown.Load(); got > 0 && !cancels {
		t.Errorf("%d calls began too late and have an unknown outcome, want none", got)
	}
}

func TestOverloadFailsOnlyTheExcess(t *testing.T) {
	for ending, cancels := range map[string]bool{"deadlines": false, "cancellations": true} {
		run := func(name string, f func(*busyService)) {
			t.Run(name+" with "+ending, func(t *testing.T) {
				natstest.Virtual(t, func(t *testing.T) {
					s := newBusyService(t, jetstream.MemoryStorage)
					install(t, s.near.bucket, "leader")
					f(s)
				})
			})
		}

		run("batches", func(s *busyService) {
			s.peak(40, cancels, func(ctx context.Context, key string) error {
				_, err := s.WriteBatch(ctx, puts(key+".a", key+".b"))
				return err
			})
		})
		run("fenced creates", func(s *busyService) {
			fence := testkit.Value(s.FenceRecord(s.t.Context())).Revision
			s.peak(32, cancels, func(ctx context.Context, key string) error {
				_, err := s.Create(ctx, key, nil, kv.PutOptions{Fence: fence})
				return err
			})
		})
		run("shared reads", func(s *busyService) {
			s.peak(kvstream.MaxReads, cancels, func(ctx context.Context, _ string) error {
				_, err := s.FenceRecord(ctx)
				return err
			})
		})
	}
}

// The burst needs 15 round trips with the server's default limit, and 4 with a limit of 200.
func TestABurstThatFitsItsDeadlineIsStored(t *testing.T) {
	for limit, trips := range map[int]time.Duration{50: 18, 200: 8} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				tune := func(o *server.Options) { o.JetStreamLimits.MaxBatchInflightPerStream = limit }
				s := newBusyService(t, jetstream.MemoryStorage, natstest.Options{Tune: tune})
				s.delay.Store(int64(peakTrip))

				s.run(peakTrip, func() {}, func(ctx context.Context, key string) error {
					ctx, cancel := context.WithTimeout(ctx, trips*peakTrip)
					defer cancel()

					_, err := s.WriteBatch(ctx, puts(key+".a", key+".b"))
					return err
				})
			})
		})
	}
}

func TestAFailedBatchIsClosed(t *testing.T) {
	tooLarge := puts("a", "b")
	tooLarge.Ops[1].Value = make([]byte, 1000)

	for name, c := range map[string]struct {
		batch   kv.Batch
		timeout time.Duration
	}{
		"two messages":        {puts("a", "b"), roundTrip / 2},
		"three messages":      {puts("a", "b", "c"), roundTrip / 2},
		"the last is refused": {tooLarge, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				s := newBusyService(t, jetstream.MemoryStorage)
				before := testkit.Value(s.WriteBatch(t.Context(), puts("x", "y"))).Seq()
				config := testkit.Value(s.near.js.Stream(t.Context(), "KV_b")).CachedInfo().Config
				config.MaxMsgSize = 1000
				testkit.Value(s.near.js.UpdateStream(t.Context(), config))
				dropped := testkit.Value(s.near.nc.SubscribeSync("$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.>"))
				sent := testkit.Value(s.near.nc.SubscribeSync("$KV.b.a"))

				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				if _, err := s.WriteBatch(ctx, c.batch); err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
					t.Fatalf("got %v, want an error for a batch that is not stored", err)
				}
				if _, err := dropped.NextMsg(time.Second); err != nil {
					t.Fatalf("got %v, want the server to drop the batch", err)
				}

				// Send the closing message again: with batches turned off, and as a server without them sees it.
				testkit.Value(sent.NextMsg(time.Second))
				closing := &nats.Msg{Subject: "$KV.b.a", Header: testkit.Value(sent.NextMsg(time.Second)).Header}
				config.AllowAtomicPublish = false
				testkit.Value(s.near.js.UpdateStream(t.Context(), config))
				testkit.Value(s.near.nc.RequestMsg(closing, time.Second))
				closing.Header.Del(kvstream.HeaderBatchID)
				testkit.Value(s.near.nc.RequestMsg(closing, time.Second))
				if got := last(t, s.near.bucket); got != before {
					t.Errorf("the bucket is at revision %d, want %d", got, before)
				}
			})
		})
	}
}

func TestAbandonedBatchesDoNotPileUpOnTheServer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newBusyService(t, jetstream.FileStorage)
		before := testkit.Value(s.WriteBatch(t.Context(), puts("x", "y"))).Seq()
		dropped := testkit.Value(s.near.nc.SubscribeSync("$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.>"))
		s.delay.Store(int64(peakTrip))

		for range 100 { // all give up before the first reply
			ctx, cancel := context.WithTimeout(t.Context(), peakTrip/200)
			_, err := s.WriteBatch(ctx, puts("a", "b"))
			cancel()
			wantErr(t, err, context.DeadlineExceeded)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 4*peakTrip)
		defer cancel()
		if v, err := s.WriteBatch(ctx, puts("x", "y")); err != nil || v.Seq() != before+2 {
			t.Errorf("the next batch: got %v and %v, want revision %d", v, err, before+2)
		}
		if got, _, _ := dropped.Pending(); got != 40 {
			t.Errorf("the server has staged and dropped %d batches, want 40", got)
		}
	})
}

func TestABatchThatCannotBeStagedFails(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		p := newProxy(t, newRig(t, natskv.BucketConfig{}))
		b := viaProxy(t, p, time.Minute)
		p.then(answer{subject: "$KV.b.mid", reply: staleBatch})
		_, err := b.WriteBatch(t.Context(), puts("mid", "end"))
		wantErr(t, err, kv.ErrBatchAbandoned)
	})
}
