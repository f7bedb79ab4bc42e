package runtime_test

import (
	"context"
	"fmt"
	goruntime "runtime"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/kvscript"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func allocs(t *testing.T, f func() error) float64 {
	t.Helper()
	var err error
	n := testing.AllocsPerRun(2000, func() {
		if e := f(); e != nil {
			err = e
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestReadAllocations: a read costs what its message's fields cost, and what the store itself needs.
func TestReadAllocations(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "n1"))
		s := rig.OpenStore(t, b, t.TempDir())
		tb := rig.Start(t, log, s, rig.StartOptions{Routes: []runtime.TableOption{runtime.Resident()}})
		tb.Hydrated(t)
		ctx, k := context.Background(), rig.RouteKey("t", "a")
		wire, err := proto.Marshal(rig.Route("t", "a", "n1"))
		if err != nil {
			t.Fatal(err)
		}
		dst := &foldtestv1.Route{}
		fields := allocs(t, func() error { return proto.Unmarshal(wire, dst) })
		message := allocs(t, func() error {
			sinkMessage = dst.ProtoReflect().Type().New().Interface()
			return nil
		})
		key := store.AppendKey(nil, store.SpaceData, k.String())
		var v store.Value
		own := allocs(t, func() error {
			_, err := s.Get(key, &v)
			v.Release()
			return err
		})
		if b.Name == "logstore" && own != 0 {
			t.Errorf("a Get of the store allocates %v times", own)
		}
		for _, c := range []struct {
			name string
			want float64
			f    func() error
		}{
			{"Peek", 0, func() error { tb.Routes.Peek(k); return nil }},
			{"Has", own, func() error { return second(tb.Routes.Has(ctx, k)) }},
			{"GetInto", own + fields, func() error { return second(tb.Routes.GetInto(ctx, k, dst)) }},
			{"Get", own + fields + message, func() error { _, _, err := tb.Routes.Get(ctx, k); return err }},
			{"GetRow", own + fields + message, func() error { _, _, err := tb.Routes.GetRow(ctx, k); return err }},
		} {
			got := allocs(t, c.f)
			t.Logf("%s: %v allocations, of them %v are the store's own", c.name, got, min(own, got))
			if got > c.want+poolSlack {
				t.Errorf("%s allocates %v times, at most %v: %v of the store, %v of the fields, %v of the message", c.name, got, c.want, own, fields, message)
			}
		}
	})
}

var sinkMessage proto.Message

// voidStore takes every batch and keeps only its cursor.
type voidStore struct {
	store.Store
	cursor atomic.Uint64
}

func (s *voidStore) Apply(_ context.Context, _ *store.Batch, c kv.Cursor) error {
	s.cursor.Store(c.Revision())
	return nil
}

func (s *voidStore) Cursor() kv.Cursor { return kv.CursorAt(s.cursor.Load()) }

// scriptedBucket is a bucket that is watched by a script.
type scriptedBucket struct {
	*kvtest.Log
	script *kvscript.Script
}

func (b scriptedBucket) Info(ctx context.Context) (kv.LogInfo, error) { return b.script.Info(ctx) }

func (b scriptedBucket) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	return b.script.Open(ctx, req)
}

const (
	receiveTurns = 100
	receiveSize  = 1000
)

// deliveries returns a script with one warm-up update and then, after a gate, many updates of valid routes.
func deliveries(t *testing.T, gate chan struct{}) *kvscript.Script {
	t.Helper()
	turns := []kvscript.Turn{{}}
	rev := uint64(0)
	for i := range receiveTurns + 20 {
		updates := make([]kv.Update, receiveSize)
		for j := range updates {
			m := rig.Route("t", fmt.Sprint(j), "n")
			b, err := proto.Marshal(m)
			if err != nil {
				t.Fatal(err)
			}
			rev++
			updates[j] = put(rev, rig.RouteKey(m.Tenant, m.Domain).String(), string(b))
		}
		turn := kvscript.Deliver(updates...)
		if i == 20 {
			turn.Wait = gate
		}
		turns = append(turns, turn)
	}
	return kvscript.NewScript(kv.LogInfo{}, kvscript.Opening{Turns: turns[1:]})
}

// mallocs counts all allocations of the process while f runs, divided by the updates that are delivered.
func mallocs(f func()) float64 {
	var before, after goruntime.MemStats
	goruntime.GC()
	goruntime.ReadMemStats(&before)
	f()
	goruntime.ReadMemStats(&after)
	return float64(after.Mallocs-before.Mallocs) / (receiveTurns * receiveSize)
}

// maxPerUpdate is what batches and segments may cost, spread over their updates.
const maxPerUpdate = 0.05

func TestReceiveAllocations(t *testing.T) {
	gate := make(chan struct{})
	b := runtime.NewBuilder(scriptedBucket{Log: rig.NewLog(), script: deliveries(t, gate)}, &voidStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}, runtime.Options{Logger: rig.Quiet})
	if _, err := ft.RegisterRoute(b); err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := f.WaitApplied(testkit.Context(t), runtime.Seq(20*receiveSize)); err != nil {
		t.Fatal(err)
	}
	ctx := testkit.Context(t)
	got := mallocs(func() {
		close(gate)
		err = f.WaitApplied(ctx, runtime.Seq((20+receiveTurns)*receiveSize))
	})
	t.Logf("%.4f allocations an update", got)
	if st := f.Status(); err != nil || got > maxPerUpdate || st.Rejections != 0 {
		t.Errorf("%.3f allocations an update (%v, %d rejections)", got, err, st.Rejections)
	}
}

func TestWatchAppliedAllocations(t *testing.T) {
	gate, warm, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	ended := make(chan error, 1)
	c := runtime.WatchConfig{Watcher: deliveries(t, gate), Logger: rig.Quiet, OnApplied: func(a runtime.Applied) {
		switch a.Cursor.Revision() {
		case 20 * receiveSize:
			close(warm)
		case (20 + receiveTurns) * receiveSize:
			close(done)
		}
	}}
	go func() {
		_, err := runtime.WatchApplied(ctx, c, func(u *kv.Update) (uint64, bool) { return u.Version.Seq(), true }, func(context.Context, []uint64) error { return nil })
		ended <- err
	}()
	testkit.Receive(t, "the warm-up", warm)
	got := mallocs(func() {
		close(gate)
		testkit.Receive(t, "the last update", done)
	})
	t.Logf("%.4f allocations an update", got)
	if got > maxPerUpdate {
		t.Errorf("%.3f allocations an update", got)
	}
	cancel()
	if err := testkit.Receive(t, "the end of the watch", ended); err != nil {
		t.Error(err)
	}
}

// loadCost loads a table with indexes into a store that keeps nothing. It returns the bytes for each row that the load
// allocates, and those that the idle fold keeps.
func loadCost(t *testing.T, rows int, o runtime.BatchOptions) (allocated, kept int) {
	log := rig.NewLog()
	for i := range rows {
		m := &routesv1.Route{Tenant: "t", Domain: fmt.Sprint("d", i), NodeId: "n"}
		value, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		log.Set("route.t."+m.Domain, string(value))
	}
	b := runtime.NewBuilder(log, &voidStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}, runtime.Options{Bucket: "edge", Logger: rig.Quiet, Batch: o})
	if _, err := routesv1fold.RegisterRoute(b); err != nil {
		t.Fatal(err)
	}
	measure := func() (m goruntime.MemStats) {
		goruntime.GC()
		goruntime.GC() // empties the pools
		goruntime.ReadMemStats(&m)
		return m
	}
	before := measure()
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := f.WaitApplied(testkit.Context(t), runtime.Seq(rows)); err != nil || f.Status().Rejections != 0 {
		t.Fatal(err, f.Status().Rejections)
	}
	after := measure()
	allocated, kept = int(after.TotalAlloc-before.TotalAlloc)/rows, (int(after.HeapAlloc)-int(before.HeapAlloc))/rows
	t.Logf("%d bytes a row are allocated, and %d kept", allocated, kept)
	return allocated, kept
}

func TestALoadLeavesNoBuffers(t *testing.T) {
	if _, kept := loadCost(t, 10_000, runtime.BatchOptions{Max: 10_000}); kept > 50 {
		t.Errorf("%d bytes a row are kept", kept)
	}
}

func TestABulkLoadAllocatesForAPartOfItsRows(t *testing.T) {
	whole, _ := loadCost(t, 10_000, runtime.BatchOptions{Max: 10_000, BulkMax: 10_000})
	parts, _ := loadCost(t, 10_000, runtime.BatchOptions{Max: 100, BulkMax: 10_000})
	if whole-parts < 500 {
		t.Errorf("%d bytes a row are allocated, and %d in one commit", parts, whole)
	}
}
