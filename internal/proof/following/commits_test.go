package following

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// lateStore is a store whose durable cursor lags the applied one.
type lateStore struct {
	store.Store
	durable kv.Cursor
}

func (s *lateStore) Durable() kv.Cursor { return s.durable }

// TestDurableFollowsTheStore: a revision is reported as durable only once the store reports it.
func TestDurableFollowsTheStore(t *testing.T) {
	log := rig.NewLog()
	var last atomic.Pointer[runtime.Applied]
	s := &lateStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir()), durable: kv.CursorAt(1)}
	tb := rig.Start(t, log, s, rig.StartOptions{Fold: runtime.Options{OnApplied: func(a runtime.Applied) { last.Store(&a) }}})
	for _, name := range []string{"a", "b", "c"} {
		rig.SetRoute(t, log, rig.Route("t", name, "n"))
	}
	tb.CaughtUp(t, log)
	if st := tb.Fold.Status(); st.Applied != 3 || st.Durable != 1 {
		t.Errorf("status: applied %d, durable %d; want 3 and 1", st.Applied, st.Durable)
	}
	tb.Close(t)
	if a := last.Load(); a == nil || a.Cursor != kv.CursorAt(3) || a.Durable != kv.CursorAt(1) {
		t.Errorf("last applied: %+v", a)
	}
}

// TestCountAfterAFoldWithoutTheTable: a fold that lacks a table leaves no row count of it that is out of date.
func TestCountAfterAFoldWithoutTheTable(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	count := func(want uint64) {
		t.Helper()
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.Hydrated(t)
		tb.CaughtUp(t, log)
		for range 2 { // the first one may be what begins to count
			if n, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll()); err != nil || n != want {
				t.Errorf("%d rows, %v; want %d", n, err, want)
			}
		}
		rig.SetRoute(t, log, rig.Route("t", "again", "n")) // commits the number
		tb.CaughtUp(t, log)
		tb.Close(t)
	}
	rig.SetRoute(t, log, rig.Route("t", "again", "n"))
	count(1)

	s := rig.OpenStore(t, rig.Backends[0], dir)
	b := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet})
	if _, err := ft.RegisterRouteMeta(b); err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	rev := rig.SetRoute(t, log, rig.Route("t", "more", "n"))
	if err := f.WaitApplied(testkit.Context(t), runtime.Seq(rev)); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	count(2)
}

// TestPoisonedStoreStopsTheFoldAtOnce: only a re-open helps, so nothing is tried again.
func TestPoisonedStoreStopsTheFoldAtOnce(t *testing.T) {
	log, tries := rig.NewLog(), 0
	s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}
	tb := rig.Start(t, log, s, rig.StartOptions{})
	tb.Hydrated(t)
	s.Mu.Lock()
	s.BeforeApply = func(int, *store.Batch, kv.Cursor) error {
		tries++
		return store.ErrPoisoned
	}
	s.Mu.Unlock()
	rig.SetRoute(t, log, rig.Route("t", "a", "n"))
	select {
	case <-tb.Fold.Done():
	case <-testkit.Context(t).Done():
		t.Fatal("the fold is still running")
	}
	var retried *runtime.FailStopError
	if err := tb.Fold.Err(); tries != 1 || !errors.Is(err, store.ErrPoisoned) || errors.As(err, &retried) {
		t.Errorf("%d tries, then %v", tries, err)
	}
}

// settledStore counts how often it is asked to settle.
type settledStore struct {
	store.Store
	n atomic.Int32
}

func (s *settledStore) Settle(ctx context.Context) error {
	s.n.Add(1)
	return s.Store.Settle(ctx)
}

// TestSettlesAfterABulkHydrate: the store settles after a bulk hydrate, but not after a start that was less far behind.
func TestSettlesAfterABulkHydrate(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	settles := func(want int32) {
		t.Helper()
		s := &settledStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
		tb := rig.Start(t, log, s, rig.StartOptions{Fold: runtime.Options{Batch: runtime.BatchOptions{BulkMax: 3}}})
		tb.Hydrated(t)
		tb.Close(t) // waits for what settles
		if n := s.n.Load(); n != want {
			t.Errorf("settled %d times, want %d", n, want)
		}
	}
	for _, name := range []string{"a", "b", "c", "d"} {
		rig.SetRoute(t, log, rig.Route("t", name, "n"))
	}
	settles(1)
	rig.SetRoute(t, log, rig.Route("t", "a", "m"))
	settles(0)
}

// heldStore keeps each Apply from returning after it has committed.
type heldStore struct {
	store.Store
	committed chan kv.Cursor
	gate      chan struct{}
}

func (s *heldStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	err := s.Store.Apply(ctx, b, c)
	if len(b.Updates) > 0 {
		s.committed <- c
		<-s.gate
	}
	return err
}

// A store that syncs each commit is durable before the loop gets the result.
func TestStatusNeverShowsDurableAheadOfApplied(t *testing.T) {
	synced, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.Sync})
	if err != nil {
		t.Fatal(err)
	}
	s := &heldStore{Store: synced, committed: make(chan kv.Cursor, 1), gate: make(chan struct{})}
	log := rig.NewLog()
	tb := rig.Start(t, log, s, rig.StartOptions{})
	rig.SetRoute(t, log, rig.Route("t", "a", "1"))
	select {
	case c := <-s.committed:
		if st := tb.Fold.Status(); s.Durable() != c || st.Durable > st.Applied {
			t.Errorf("status shows durable %d, applied %d, with %v in the store", st.Durable, st.Applied, c)
		}
	case <-testkit.Context(t).Done():
		t.Error("nothing was applied")
	}
	close(s.gate)
	tb.CaughtUp(t, log)
	if st := tb.Fold.Status(); st.Durable != 1 || st.Applied != 1 {
		t.Errorf("status shows durable %d, applied %d at the end", st.Durable, st.Applied)
	}
}

// TestStorePanicCountsNothing: a batch whose apply panics was not committed, and nothing counts it.
func TestStorePanicCountsNothing(t *testing.T) {
	log := rig.NewLog()
	s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}
	rig.SetRoute(t, log, rig.Route("t", "a", "1"))
	tb := rig.Start(t, log, s, rig.StartOptions{})
	tb.Hydrated(t)
	for range 2 {
		if n, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll()); err != nil || n != 1 {
			t.Fatal(n, err)
		}
	}
	s.Mu.Lock()
	s.BeforeApply = func(int, *store.Batch, kv.Cursor) error { panic("a store's bug") }
	s.Mu.Unlock()
	rig.SetRoute(t, log, rig.Route("t", "b", "1"))
	testkit.Receive(t, "the fold stops", tb.Fold.Done())
	if n, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll()); err != nil || n != 1 {
		t.Errorf("%d rows are counted (%v), want the one that is there", n, err)
	}
	if err := tb.Fold.Err(); err == nil {
		t.Error("the fold does not say why it stopped")
	}
}

// TestFailedApplyCountsOnce: a batch that fails to be applied and comes again is counted once.
func TestFailedApplyCountsOnce(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, s, rig.StartOptions{})
		tb.Hydrated(t)
		want := func(rows, rejected uint64) {
			t.Helper()
			tb.CaughtUp(t, log)
			for range 2 { // the first question begins to count
				if n, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll()); err != nil || n != rows {
					t.Fatalf("%d rows are counted (%v), want %d", n, err, rows)
				}
			}
			if st := tb.Fold.Status(); st.RejectedKeys != rejected {
				t.Fatalf("%d rejected keys, want %d", st.RejectedKeys, rejected)
			}
		}
		want(1, 0)
		for n, write := range []func(){
			func() { rig.SetRoute(t, log, rig.Route("t", "b", "1")) },
			func() { log.Set(rig.RouteKey("t", "a").String(), "\xff") },
			func() { log.Remove(rig.RouteKey("t", "b").String()) },
			func() { rig.SetRoute(t, log, rig.Route("t", "a", "2")) },
		} {
			s.Mu.Lock()
			s.Applies = 0
			s.BeforeApply = func(n int, _ *store.Batch, _ kv.Cursor) error {
				if n <= 2 {
					return errors.New("disk is sulking")
				}
				return nil
			}
			s.Mu.Unlock()
			write()
			want([]uint64{2, 2, 1, 1}[n], []uint64{0, 1, 1, 0}[n])
		}
		tb.Close(t)
	})
}
