package writes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// bucketOn opens the test bucket on a new connection, which the test's end closes.
func bucketOn(t *testing.T, nc *nats.Conn, err error, cfg natskv.BucketConfig) *natskv.Bucket {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := natskv.Open(testkit.Context(t), js, "test", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return bucket
}

// slowHead counts the readings of the head, whose answers take a second to arrive.
type slowHead struct {
	*kvtest.Log
	calls atomic.Int64
}

func (s *slowHead) Head(ctx context.Context) (kv.LogInfo, bool, error) {
	s.calls.Add(1)
	defer time.Sleep(time.Second)
	return s.Log.Head(ctx)
}

func TestSyncSharesOnlyLaterRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := testkit.Context(t), &slowHead{Log: rig.NewLog()}
		log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1000, Delay: 3 * time.Second})
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		var wg sync.WaitGroup
		for i := range 1000 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				rig.SetRoute(t, log.Log, rig.Route("t", fmt.Sprint(i), "n"))
				err := tb.Fold.Sync(ctx)
				if found, _ := tb.Routes.Has(ctx, rig.RouteKey("t", fmt.Sprint(i))); err != nil || !found {
					t.Errorf("row %d: found %v, %v", i, found, err)
				}
			})
		}
		wg.Wait()
		if log.calls.Load() != 2 {
			t.Errorf("%d round trips", log.calls.Load())
		}
	})
}

func TestSyncFailsOnAChangedLog(t *testing.T) {
	for name, change := range map[string]func(*kvtest.Log){"re-created": (*kvtest.Log).Recreate, "rewound": func(l *kvtest.Log) { l.Rewind(1) }} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := rig.NewLog()
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
				log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 10, Delay: time.Second}) // the watch ends late
				for i := range 3 {
					rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "n"))
				}
				tb.CaughtUp(t, log)
				change(log)
				rig.SetRoute(t, log, rig.Route("t", "new", "n"))
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := tb.Fold.Sync(ctx); !errors.Is(err, runtime.ErrStopped) {
					t.Errorf("Sync returned %v", err)
				}
			})
		})
	}
}

func TestServersSync(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		ctx := testkit.Context(t)
		nc, err := natstest.NewProcess(t, v, "").Connect()
		bucket := bucketOn(t, nc, err, natskv.BucketConfig{Watch: natskv.WatchConfig{ProbeEvery: time.Hour}})
		js, _ := jetstream.New(nc)
		scope, _ := runtime.Prefixes("route.in.")
		b := runtime.NewBuilder(bucket, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Scope: scope, Logger: rig.Quiet})
		routes, err1 := ft.RegisterRoute(b)
		f, err2 := b.Start(ctx)
		stream, err3 := js.Stream(ctx, "KV_test")
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		for i := range 20 { // the last message is out of scope, and every other time it is gone
			_, err1 := ft.NewRouteWriter(bucket).Put(ctx, rig.Route("in", "a", fmt.Sprint(i)))
			last, err2 := bucket.Put(ctx, "other", nil, kv.PutOptions{})
			if i%2 == 1 {
				err3 = stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.test.other"))
			}
			err := errors.Join(err1, err2, err3, f.Sync(ctx))
			if row, _, _ := routes.Get(ctx, rig.RouteKey("in", "a")); err != nil || rig.Amount(row) != i || f.Cursor().Revision() != last.Seq() {
				t.Fatalf("after write %d at revision %v: %v at %v, %v", i, last, row, f.Cursor(), err)
			}
		}

		_, err1 = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "copy", Mirror: &jetstream.StreamSource{Name: "test"}})
		mirror, err2 := natskv.Bind(ctx, js, "copy", natskv.BucketConfig{})
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		tb := rig.Start(t, mirror, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Fold: runtime.Options{Bucket: "test"}})
		if e, ok := errors.AsType[*kv.UnsupportedError](tb.Fold.Sync(ctx)); !ok || e.Setting != "Mirror" {
			t.Errorf("Sync of a mirror: %v", e)
		}
	})
}

// registerHistory records the writes and reads of one number.
type registerHistory struct {
	mu    sync.Mutex
	began time.Time
	ops   []porcupine.Operation
}

func (h *registerHistory) now() int64 { return int64(time.Since(h.began)) }

func (h *registerHistory) add(op porcupine.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, op)
}

func (h *registerHistory) linearizable() bool {
	return porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return 0 },
		Step: func(state, written, read any) (bool, any) {
			if written != nil {
				return true, written
			}
			return read == state, state
		},
	}, h.ops)
}

// A fold on each of three servers reads after Sync. The leader is cut off from the others, which elect a new one while
// its own fold goes on asking it.
func TestSyncIsLinearizableUnderADeposedLeader(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	ctx, cluster := testkit.Context(t), natstest.NewCluster(t, 3)
	h := &registerHistory{began: time.Now()}
	var buckets [3]*natskv.Bucket
	var seen [3]atomic.Int64
	var wg sync.WaitGroup
	reading, stop := context.WithCancel(ctx)
	defer wg.Wait()
	defer stop()
	for i, server := range cluster.Servers {
		nc, err := server.Connect(nats.IgnoreDiscoveredServers())
		buckets[i] = bucketOn(t, nc, err, natskv.BucketConfig{Replicas: 3, Timeout: 10 * time.Second})
		tb := rig.Start(t, buckets[i], rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		wg.Go(func() {
			for reading.Err() == nil {
				called := h.now()
				if tb.Fold.Sync(reading) == nil {
					row, _, _ := tb.Routes.Get(ctx, rig.RouteKey("t", "n"))
					h.add(porcupine.Operation{Call: called, Output: rig.Amount(row), Return: h.now()})
					seen[i].Store(int64(rig.Amount(row)))
				}
			}
		})
	}
	n := 0
	write := func(through, times int) {
		for ; times > 0 && ctx.Err() == nil; times-- {
			n++
			op := porcupine.Operation{Call: h.now(), Input: n}
			// Real time: this bounds one try. A write that fails is recorded as unknown, and another follows.
			try, cancel := context.WithTimeout(ctx, 3*time.Second)
			_, err := ft.NewRouteWriter(buckets[through]).Put(try, rig.Route("t", "n", fmt.Sprint(n)))
			cancel()
			if err != nil {
				op.Return, times = 1<<62, times+1 // it may take effect at any time
			} else {
				op.Return = h.now()
			}
			h.add(op)
		}
	}
	write(0, 50)
	leader := 0
	for leader < 2 && !natstest.Raw(cluster.Servers[leader]).JetStreamIsStreamLeader("$G", "KV_test") {
		leader++
	}
	heal := cluster.Isolate(t, leader)
	write((leader+1)%3, 50)
	heal()
	for i := range seen {
		healed := int64(n)
		_ = testkit.Poll(ctx, func() bool { // the end of ctx is reported below
			write((leader+1)%3, 1)
			return seen[i].Load() > healed
		})
	}
	stop()
	wg.Wait()
	if ctx.Err() != nil || !h.linearizable() {
		t.Errorf("%d operations with %d writes are not linearizable, or a fold did not recover: %v", len(h.ops), n, ctx.Err())
	}
}
