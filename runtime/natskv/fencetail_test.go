package natskv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

const roundTrip = 50 * time.Millisecond

// slowLeader holds the fence of a bucket with one replica, over a slow link on virtual time.
type slowLeader struct {
	*natskv.Bucket
	t     *testing.T
	near  *rig // another client, without a delay
	fence kv.PutOptions

	sent, batched atomic.Int64 // messages for the bucket, and those of them in batches
	// The next message for the key "lost" does not reach the stream. That for "deaf" gets no reply.
	loses, deafens atomic.Bool
}

func newSlowLeader(t *testing.T) *slowLeader {
	l := &slowLeader{t: t, near: newRig(t, natskv.BucketConfig{Storage: jetstream.MemoryStorage})}
	testkit.Value(l.near.nc.Subscribe("$KV.x.lost", func(*nats.Msg) {}))
	l.fence.Fence = install(t, l.near.bucket, "leader")

	type upload struct {
		to   net.Conn
		data []byte
		due  time.Time
	}
	link, closed := make(chan upload, 1<<16), make(chan struct{})
	t.Cleanup(func() { close(closed) })
	go func() {
		for {
			select {
			case u := <-link:
				time.Sleep(time.Until(u.due))
				_, _ = u.to.Write(u.data)
			case <-closed:
				return
			}
		}
	}()
	nc := testkit.Value(natstest.Connect(l.near.URL(), l.near.Tap(func(c net.Conn, p []byte) (int, error) {
		link <- upload{c, l.inspect(bytes.Clone(p)), time.Now().Add(roundTrip)}
		return len(p), nil
	}, nil)))
	t.Cleanup(nc.Close)
	l.Bucket = testkit.Value(natskv.Bind(t.Context(), testkit.Value(jetstream.New(nc)), "b", natskv.BucketConfig{}))
	testkit.Value(l.Put(t.Context(), "first", nil, l.fence))
	if sent := l.sent.Load(); sent != 1 {
		t.Fatalf("the link has counted %d messages for one put", sent)
	}
	return l
}

func (l *slowLeader) inspect(p []byte) []byte {
	l.sent.Add(int64(bytes.Count(p, []byte("PUB $KV.b."))))
	l.batched.Add(int64(bytes.Count(p, []byte("Nats-Batch-Id"))))
	if bytes.Contains(p, []byte("$KV.b.lost")) && l.loses.Swap(false) {
		p = bytes.Replace(p, []byte("$KV.b.lost"), []byte("$KV.x.lost"), 1)
	}
	if bytes.Contains(p, []byte("$KV.b.deaf")) && l.deafens.Swap(false) {
		p = bytes.Replace(p, []byte("$KV.b.deaf _INBOX"), []byte("$KV.b.deaf _OTHER"), 1)
	}
	return p
}

// install returns the revision of a new fence record.
func install(t *testing.T, b *natskv.Bucket, token string) uint64 {
	return testkit.Value(b.InstallFence(t.Context(), token)).Seq() - (protocol.FenceKeys - 1)
}

func lastRevision(t *testing.T, js jetstream.JetStream) int64 {
	return int64(testkit.Value(js.Stream(t.Context(), "KV_b")).CachedInfo().State.LastSeq)
}

// writeCost is what some writes took.
type writeCost struct{ sent, stored, batched, roundTrips int64 }

// run has each caller write its keys in turn.
func (l *slowLeader) run(callers, each int, write func(caller int, key string) error) writeCost {
	sent, batched, last, began := l.sent.Load(), l.batched.Load(), lastRevision(l.t, l.near.js), time.Now()
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			for i := range each {
				if err := write(caller, fmt.Sprintf("k.%d.%d", caller, i)); err != nil {
					l.t.Error(err)
				}
			}
		})
	}
	all.Wait()
	return writeCost{
		sent: l.sent.Load() - sent, stored: lastRevision(l.t, l.near.js) - last, batched: l.batched.Load() - batched,
		roundTrips: int64(time.Since(began) / roundTrip),
	}
}

func (l *slowLeader) create(_ int, key string) error {
	_, err := l.Create(l.t.Context(), key, nil, l.fence)
	return err
}

func wantAtMost(t *testing.T, got, most writeCost) {
	t.Helper()
	if got.sent > most.sent || got.stored > most.stored || got.batched > most.batched ||
		got.roundTrips > most.roundTrips {
		t.Errorf("the writes took %+v, want at most %+v", got, most)
	}
}

func TestFencedCreatesDoNotMakeEachOtherRetry(t *testing.T) {
	for callers, most := range map[int]writeCost{
		1:   {sent: 10, stored: 10, roundTrips: 10},
		4:   {sent: 80, stored: 40, roundTrips: 10},
		32:  {sent: 640, stored: 320, roundTrips: 10},
		128: {sent: 2560, stored: 1280, roundTrips: 40},
	} {
		t.Run(fmt.Sprint(callers), func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				l := newSlowLeader(t)
				wantAtMost(t, l.run(callers, 10, l.create), most)
			})
		})
	}
}

func TestFencedPutsDoNotMakeCreatesRetry(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		wantAtMost(t, l.run(32, 10, func(caller int, key string) error {
			if caller%2 == 0 {
				return l.create(caller, key)
			}
			_, err := l.Put(t.Context(), key, nil, l.fence)
			return err
		}), writeCost{sent: 480, stored: 320, roundTrips: 10})
	})
}

func TestOneCallersConflictsDoNotMakeOthersRetry(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		// A conflict is a refused write, a read and a proof.
		wantAtMost(t, l.run(32, 9, func(caller int, key string) error {
			began := time.Now()
			if caller%4 == 0 {
				if err := l.create(caller, "first"); !errors.Is(err, kv.ErrKeyExists) {
					return fmt.Errorf("the key exists, and Create returned %v", err)
				}
				return nil
			}
			err := l.create(caller, key)
			if trips := time.Since(began) / roundTrip; trips > 1 {
				t.Errorf("%s took %d round trips", key, trips)
			}
			return err
		}), writeCost{sent: 2*288 + 72, stored: 288 + 72, roundTrips: 27})
	})
}

func TestFencedCreatesOverDeletedRowsAreNoBatches(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		l.run(32, 5, func(_ int, key string) error {
			_, err := l.Delete(t.Context(), key, kv.DeleteOptions{Fence: l.fence.Fence})
			return err
		})
		wantAtMost(t, l.run(32, 5, l.create), writeCost{sent: 5 * 160, stored: 3 * 160, roundTrips: 20})
	})
}

func TestAnotherClientsPutMakesOneFencedWriteRetry(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		testkit.Value(l.near.bucket.Put(t.Context(), "other", nil, kv.PutOptions{}))
		wantAtMost(t, l.run(32, 10, l.create), writeCost{sent: 640 + 3, stored: 320 + 1, roundTrips: 13})
	})
}

func TestALostMessageOrReplyHoldsUpNoOtherFencedWrite(t *testing.T) {
	for _, key := range []string{"lost", "deaf"} {
		for _, kind := range []string{"create", "put"} {
			t.Run(key+"/"+kind, func(t *testing.T) {
				natstest.Virtual(t, func(t *testing.T) {
					l := newSlowLeader(t)
					l.loses.Store(true)
					l.deafens.Store(true)
					write := map[string]func(context.Context, string, []byte, kv.PutOptions) (kv.Version, error){
						"create": l.Create, "put": l.Put,
					}[kind]
					result := make(chan error, 1)
					go func() {
						_, err := write(t.Context(), key, nil, l.fence)
						result <- err
					}()
					synctest.Wait()
					most := writeCost{sent: 81, stored: 42, roundTrips: 10}
					if key == "lost" && kind == "put" { // no filler takes its revision, so the others miss
						most = writeCost{sent: 160, stored: 80, batched: 8, roundTrips: 30}
					}
					wantAtMost(t, l.run(4, 10, l.create), most)
					later := func(caller int, key string) error { return l.create(caller, key+".later") }
					wantAtMost(t, l.run(4, 10, later), writeCost{sent: 80, stored: 40, roundTrips: 10})
					want := map[string]error{"create": nil, "put": kv.ErrOutcomeUnknown}[kind]
					if err := <-result; !errors.Is(err, want) {
						t.Errorf("the write without a reply returned %v, want %v", err, want)
					}
				})
			})
		}
	}
}

// Each put that is in flight moves the predicted revision by one. With 64 of them, it is that of the new record.
func TestNoPredictedRevisionPassesANewFence(t *testing.T) {
	for _, puts := range []int{0, 1, protocol.FenceKeys - 1, protocol.FenceKeys, protocol.FenceKeys + 1} {
		t.Run(fmt.Sprint(puts), func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				l := newSlowLeader(t)
				install(t, l.near.bucket, "successor")
				var all sync.WaitGroup
				defer all.Wait()
				for i := range puts {
					all.Go(func() { _, _ = l.Put(t.Context(), fmt.Sprint("put.", i), nil, l.fence) })
				}
				synctest.Wait()
				l.wantLockedOut()
			})
		})
	}
}

// The new bucket ends one revision after the writer's last write to the old one.
func TestAWriterThatHasPausedDoesNotPassTheFenceOfARecreatedBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		testkit.Check(l.near.js.DeleteKeyValue(t.Context(), "b"))
		again := l.near.open(t, natskv.BucketConfig{Storage: jetstream.MemoryStorage})
		for range 2 {
			testkit.Value(again.Put(t.Context(), "other", nil, kv.PutOptions{}))
		}
		install(t, again, "successor")
		time.Sleep(time.Second)
		l.wantLockedOut()
	})
}

func TestFencedCreatesGoOnInARecreatedBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		l.run(4, 10, l.create)
		testkit.Check(l.near.js.DeleteKeyValue(t.Context(), "b"))
		l.fence.Fence = install(t, l.near.open(t, natskv.BucketConfig{Storage: jetstream.MemoryStorage}), "leader")
		wantAtMost(t, l.run(1, 10, l.create), writeCost{sent: 12, stored: 11, roundTrips: 13})
	})
}

func TestAFencedCreateFollowsItsWritersBatchOrConflict(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		ops := []kv.BatchOp{{Kind: kv.BatchPut, Key: "a"}, {Kind: kv.BatchPut, Key: "b"}}
		testkit.Value(l.WriteBatch(t.Context(), kv.Batch{Ops: ops, Fence: l.fence.Fence}))
		wantAtMost(t, l.run(1, 1, l.create), writeCost{sent: 1, stored: 1, roundTrips: 1})
		wantAtMost(t, l.run(1, 1, func(caller int, key string) error {
			if err := l.create(caller, key); !errors.Is(err, kv.ErrKeyExists) {
				return fmt.Errorf("the key exists, and Create returned %v", err)
			}
			return l.create(caller, "next")
		}), writeCost{sent: 3, stored: 2, roundTrips: 4})
	})
}

// Under a new record no revision is known, so each caller proves the fence once.
func TestFirstFencedCreatesDoNotMakeEachOtherRetry(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		l := newSlowLeader(t)
		l.fence.Fence = install(t, l.near.bucket, "next")
		wantAtMost(t, l.run(16, 1, l.create), writeCost{sent: 48, stored: 32, roundTrips: 2})
	})
}

func (l *slowLeader) wantLockedOut() {
	cost := l.run(8, 1, func(caller int, key string) error {
		if err := l.create(caller, key); !errors.Is(err, kv.ErrFenceMoved) {
			return fmt.Errorf("a write under the old record returned %v", err)
		}
		return nil
	})
	if cost.stored != 0 {
		l.t.Errorf("%d messages were stored after the new record", cost.stored)
	}
}

// A server takes a connection's messages in order, and a refused one takes no revision.
func TestServersStoreConcurrentFencedCreatesOnce(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) { // it has no fences
			return
		}
		nc := testkit.Value(natstest.NewProcess(t, v, "").Connect())
		t.Cleanup(nc.Close)
		js := testkit.Value(jetstream.New(nc))
		b := testkit.Value(natskv.Open(t.Context(), js, "b", natskv.BucketConfig{}))
		fence := kv.PutOptions{Fence: install(t, b, "leader")}
		first := int64(testkit.Value(b.Put(t.Context(), "first", nil, fence)).Seq())
		var all sync.WaitGroup
		for caller := range 8 {
			all.Go(func() {
				for i := range 50 {
					if _, err := b.Create(t.Context(), fmt.Sprintf("k.%d.%d", caller, i), nil, fence); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		// Each time that the machine stalls for a second, the callers prove the fence again.
		if stored := lastRevision(t, js) - first; stored > 600 {
			t.Errorf("400 creates stored %d messages", stored)
		}
	})
}

func TestASmallBatchAllocatesLittle(t *testing.T) {
	testkit.Long(t) // the server is a process, so that only the client's allocations count
	nc := testkit.Value(natstest.NewProcess(t, natstest.Newest, "").Connect())
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	b := testkit.Value(natskv.Open(t.Context(), js, "b", natskv.BucketConfig{Storage: jetstream.MemoryStorage}))
	var batch kv.Batch
	for _, key := range []string{"a", "b", "c"} { // from three rows on, a batch has a subscription
		batch.Ops = append(batch.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: key})
		const batches = 200
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range batches {
			testkit.Value(b.WriteBatch(t.Context(), batch))
		}
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / batches; each > 32<<10 {
			t.Errorf("a batch of %d rows allocates %d bytes", len(batch.Ops), each)
		}
	}
}
