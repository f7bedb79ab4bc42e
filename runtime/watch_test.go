package runtime_test

import (
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func TestWatchOrderAndPrefixes(t *testing.T) {
	feedTest(t, rig.StartOptions{Fold: runtime.Options{Batch: runtime.BatchOptions{Window: time.Second}}}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		all := watch(tb.Routes.Table, nil, showRoute)
		t1 := watch(tb.Routes.Table, []ft.RoutePrefix{ft.RouteByTenant("t1")}, showRoute)
		two := watch(tb.Routes.Table, []ft.RoutePrefix{ft.RouteByTenant("t2"), ft.RouteByTenant("t10"), ft.RouteByTenant("t2")}, showRoute)
		synctest.Wait()
		for _, tenant := range []string{"t1", "t10", "t2", "t1"} {
			rig.SetRoute(t, log, rig.Route(tenant, "d", "n"))
		}
		synctest.Wait() // received, before a purge takes it from the log
		log.Remove("route.t1.d")
		rig.Set(t, log, "route.t1.d.meta", &foldtestv1.RouteMeta{Tenant: "t1", Domain: "d"})
		log.Set("route.t1.d", "\xff") // refused, and kept
		if _, err := log.Delete(t.Context(), "route.t2.d", kv.DeleteOptions{Purge: true}); err != nil {
			t.Error(err)
		}
		log.AgeOut("route.t10.d", true)
		tb.CaughtUp(t, log)
		for _, c := range []struct {
			name string
			w    *watcher
			want string
		}{
			{"all", all, "1 put t1/d=n, 2 put t10/d=n, 3 put t2/d=n, 4 put t1/d=n, 5 delete t1/d, 8 purge t2/d, 9 aged_out t10/d"},
			{"one tenant", t1, "1 put t1/d=n, 4 put t1/d=n, 5 delete t1/d"},
			{"two tenants", two, "2 put t10/d=n, 3 put t2/d=n, 8 purge t2/d, 9 aged_out t10/d"},
		} {
			if got := c.w.take(); got != c.want {
				t.Errorf("%s: %s\nwant %s", c.name, got, c.want)
			}
			c.w.cancel()
			if err := c.w.end(t); !errors.Is(err, context.Canceled) {
				t.Errorf("%s ended with %v", c.name, err)
			}
		}
	})
}

func TestWatchWithOld(t *testing.T) {
	// One batch holds several changes of one key.
	feedTest(t, rig.StartOptions{Fold: runtime.Options{Batch: runtime.BatchOptions{Window: time.Second}}}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb.CaughtUp(t, log)
		w := watch(tb.Routes.Table, nil, showRoute, runtime.WithOld())
		plain := watch(tb.Routes.Table, nil, showRoute)
		synctest.Wait()
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		rig.SetRoute(t, log, rig.Route("t", "a", "3"))
		log.Set("route.t.a", "\xff")
		rig.SetRoute(t, log, rig.Route("t", "a", "4"))
		log.Remove("route.t.a")
		rig.SetRoute(t, log, rig.Route("t", "a", "5"))
		tb.CaughtUp(t, log)
		rig.SetRoute(t, log, rig.Route("t", "a", "6"))
		tb.CaughtUp(t, log)
		if got, want := w.take(), "2 put t/a=2<1, 3 put t/a=3<2, 5 put t/a=4<3, 6 delete t/a<4, 7 put t/a=5<-, 8 put t/a=6<5"; got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
		if got := plain.take(); strings.Contains(got, "<") {
			t.Errorf("a watch without WithOld has old values: %s", got)
		}
		w.cancel()
		plain.cancel()
	})
}

// TestWatchThatBeginsWithinACommit: every event that it gets has the right old value.
func TestWatchThatBeginsWithinACommit(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
		tb := rig.Start(t, log, s, rig.StartOptions{})
		tb.Hydrated(t)
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb.CaughtUp(t, log)
		held, release := make(chan struct{}), make(chan struct{})
		s.Mu.Lock()
		s.BeforeApply = func(int, *store.Batch, kv.Cursor) error {
			if held != nil {
				close(held)
				held = nil
				<-release
			}
			return nil
		}
		s.Mu.Unlock()
		began := held
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		<-began
		w := watch(tb.Routes.Table, nil, showRoute, runtime.WithOld())
		late := watch(tb.Routes.Table, nil, showRoute, runtime.WithOld(), runtime.WithInitial())
		for range 100 {
			goruntime.Gosched() // lets them come as far as they can
		}
		close(release)
		tb.CaughtUp(t, log)
		synctest.Wait() // both have begun
		rig.SetRoute(t, log, rig.Route("t", "a", "3"))
		tb.CaughtUp(t, log)
		// Each began before or after the commit, and has all old values either way.
		if got := w.take(); got != "3 put t/a=3<2" && got != "2 put t/a=2<1, 3 put t/a=3<2" {
			t.Error(got)
		}
		if got := late.take(); got != "2 put t/a=2<- hydrating, 3 put t/a=3<2" && got != "1 put t/a=1<- hydrating, 2 put t/a=2<1, 3 put t/a=3<2" {
			t.Error(got)
		}
		w.cancel()
		late.cancel()
		tb.Close(t)
	})
}

func TestWatchWithInitial(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		rig.SetRoute(t, log, rig.Route("t1", "a", "1"))
		rig.SetRoute(t, log, rig.Route("t2", "a", "2"))
		rig.SetRoute(t, log, rig.Route("t1", "b", "3"))
		log.Set("route.t1.b", "\xff")
		tb.CaughtUp(t, log)
		all := watch(tb.Routes.Table, nil, showRoute, runtime.WithInitial())
		both := watch(tb.Routes.Table, []ft.RoutePrefix{ft.RouteByTenant("t1"), ft.RouteAll(), ft.RouteByTenant("t1")}, showRoute, runtime.WithInitial())
		t2 := watch(tb.Routes.Table, []ft.RoutePrefix{ft.RouteByTenant("t2")}, showRoute, runtime.WithInitial())
		synctest.Wait()
		rig.SetRoute(t, log, rig.Route("t2", "a", "5"))
		tb.CaughtUp(t, log)
		for _, w := range []*watcher{all, both} {
			if got, want := w.take(), "1 put t1/a=1 hydrating, 3 put t1/b=3 hydrating, 2 put t2/a=2 hydrating, 5 put t2/a=5"; got != want {
				t.Errorf("%s\nwant %s", got, want)
			}
		}
		if got, want := t2.take(), "2 put t2/a=2 hydrating, 5 put t2/a=5"; got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
		all.cancel()
		both.cancel()
		t2.cancel()
	})
}

// TestWatchWithInitialUnderWrites starts watches during writes. Each must see every value exactly once, in order.
func TestWatchWithInitialUnderWrites(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		const writes = 2000
		log := rig.NewHistoryLog(writes + 1)
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		rig.SetRoute(t, log, rig.Route("t", "n", "0"))
		tb.CaughtUp(t, log)
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range writes {
				rig.SetRoute(t, log, rig.Route("t", "n", fmt.Sprint(i+1)))
			}
		})
		ctx := testkit.Context(t)
		for range 8 {
			wg.Go(func() {
				next, began := 0, false
				for e, err := range tb.Routes.Watch(ctx, nil, runtime.WithInitial(), runtime.WithOld(), runtime.WithBuffer(writes+1)) {
					if err != nil {
						t.Error(err)
						return
					}
					var n int
					if _, err := fmt.Sscan(e.New.NodeId, &n); err != nil || began && n != next {
						t.Errorf("value %d (%v), want %d", n, err, next)
						return
					}
					if old, had, err := e.Old(); err != nil || had != began || had && old.NodeId != fmt.Sprint(n-1) {
						t.Errorf("old value of %d: %v %v %v", n, old, had, err)
						return
					}
					next, began = n+1, true
					if n == writes {
						return
					}
				}
			})
		}
		wg.Wait()
	})
}

func TestWatchThatLags(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		gate := make(chan struct{})
		first := true
		w := watch(tb.Routes.Table, nil, func(e *ft.RouteEvent) string {
			if first {
				first = false
				<-gate
			}
			return showRoute(e)
		}, runtime.WithBuffer(3))
		synctest.Wait()
		for i := range 8 {
			rig.SetRoute(t, log, rig.Route("t", "a", fmt.Sprint(i)))
			tb.CaughtUp(t, log)
			synctest.Wait()
		}
		close(gate)
		if got, want := w.take(), "1 put t/a=0, 2 put t/a=1, 3 put t/a=2, 4 put t/a=3"; got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
		var lagged *runtime.LaggedError
		if err := w.end(t); !errors.As(err, &lagged) || lagged.Buffer != 3 || lagged.Table != "Route" || !errors.Is(err, runtime.ErrLagged) || lagged.Hint() == "" {
			t.Errorf("ended with %v", err)
		}
	})
}

// TestWatchThatBreaks: the next range starts afresh, and nothing is retained for the one that broke off.
func TestWatchThatBreaks(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		seq := tb.Routes.Watch(t.Context(), nil, runtime.WithBuffer(1), runtime.WithOld())
		for range 3 {
			done := make(chan string)
			go func() {
				for e, err := range seq {
					done <- fmt.Sprint(showRoute(&e), err)
					break
				}
				close(done)
			}()
			synctest.Wait()
			rev := rig.SetRoute(t, log, rig.Route("t", "a", "x"))
			if got := <-done; !strings.HasPrefix(got, fmt.Sprintf("%d put t/a=x", rev)) {
				t.Errorf("%s, want revision %d", got, rev)
			}
			<-done
			for range 5 { // more than the buffer holds, so no watcher may lag
				rig.SetRoute(t, log, rig.Route("t", "a", "y"))
				tb.CaughtUp(t, log)
			}
		}
	})
}

func TestWatchEnds(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		s := rig.OpenStore(t, rig.Backends[0], dir)
		tb := rig.Start(t, log, s, rig.StartOptions{})
		tb.Hydrated(t)
		closed := watch(tb.Routes.Table, nil, showRoute)
		synctest.Wait()
		tb.Close(t)
		var stopped *runtime.StoppedError
		if err := closed.end(t); !errors.As(err, &stopped) || stopped.Err != nil || !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("after Close: %v", err)
		}
		if err := watch(tb.Routes.Table, nil, showRoute).end(t); !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("a watch that begins after Close: %v", err)
		}
		if err := watch(tb.Routes.Table, nil, showRoute, runtime.WithInitial()).end(t); !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("a watch of the rows that begins after Close: %v", err)
		}

		tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.Hydrated(t)
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb.CaughtUp(t, log)
		failed := watch(tb.Routes.Table, nil, showRoute)
		synctest.Wait()
		log.Set("halted.AB", "\xff")
		<-tb.Fold.Done()
		var halt *runtime.HaltError
		if err := failed.end(t); !errors.Is(err, runtime.ErrStopped) || !errors.As(err, &halt) {
			t.Errorf("after a halt: %v", err)
		}
		late := watch(tb.Routes.Table, nil, showRoute, runtime.WithInitial())
		if got := late.take(); got != "1 put t/a=1 hydrating" {
			t.Errorf("the rows of a stopped fold: %s", got)
		}
		if err := late.end(t); !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("and then %v", err)
		}
		tb.Close(t)
	})
}

// TestWatchEndsWithItsContext: canceling ends the watch even while events keep coming.
func TestWatchEndsWithItsContext(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := 0
		go func() {
			synctest.Wait()
			rig.SetRoute(t, log, rig.Route("t", "a", "0"))
		}()
		var last error
		for _, err := range tb.Routes.Watch(ctx, nil) {
			last = err
			if err != nil {
				break
			}
			n++
			cancel()
			rig.SetRoute(t, log, rig.Route("t", "a", fmt.Sprint(n)))
			tb.CaughtUp(t, log)
		}
		if n != 1 || !errors.Is(last, context.Canceled) {
			t.Errorf("%d events, then %v", n, last)
		}
	})
}

func TestWatchDroppedRowsAndHydrating(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewHistoryLog(8)
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 1, Text: "x"})
		gate := make(chan struct{})
		log.Inject(kvtest.Fault{At: kvtest.PointOpen, Do: func(*kvtest.Log) { <-gate }})
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		w := watch(tb.Dropped.Table, nil, func(e *runtime.Event[ft.DroppedKey, *foldtestv1.Dropped]) string {
			old, had, err := e.Old()
			return fmt.Sprintf("%v %v %d %v old=%s/%v/%v hydrating=%v", e.Op, e.Reason, e.Key.ID, e.New.GetText(), old.GetText(), had, err, e.Hydrating)
		}, runtime.WithOld())
		gone := watch(tb.Sessions.Table, nil, func(e *runtime.Event[ft.SessionKey, *foldtestv1.Session]) string {
			return fmt.Sprintf("%v %v %v", e.Op, e.Reason, e.Key)
		})
		synctest.Wait()
		close(gate)
		tb.Hydrated(t)
		log.Set("dropped.a1", "\xff")
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 1, Text: "y"})
		rig.Set(t, log, "session.eu.pa5", &foldtestv1.Session{User: "u"})
		log.AgeOut("session.eu.pa5", true)
		tb.CaughtUp(t, log)
		if got, want := w.take(), "put user 1 x old=/false/<nil> hydrating=true, delete user 1  old=x/true/<nil> hydrating=false, put user 1 y old=/false/<nil> hydrating=false"; got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
		if got, want := gone.take(), "aged_out max_age session.eu.pa5"; !strings.HasSuffix(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
		tb.Close(t)
	})
}

func TestWatchOfASnapshotIsRefused(t *testing.T) {
	tb := rig.Start(t, rig.NewLog(), rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	snap, err := tb.Fold.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = snap.Close() }()
	n := 0
	for _, err := range tb.Routes.At(snap).Watch(testkit.Context(t), nil) {
		n++
		if err == nil || !strings.Contains(err.Error(), "snapshot") {
			t.Errorf("watch of a snapshot: %v", err)
		}
	}
	if n != 1 {
		t.Errorf("%d yields", n)
	}
	broken := runtime.InvalidPrefix[ft.RouteKey](rig.ErrHook)
	for _, err := range tb.Routes.Watch(testkit.Context(t), []ft.RoutePrefix{broken}) {
		if !errors.Is(err, rig.ErrHook) {
			t.Errorf("watch of a broken prefix: %v", err)
		}
	}
}

// TestAgedOutKeepsTheLastAcceptedValue: retention's marker for a key whose newest value was rejected takes neither the
// row that is kept for it nor the rejection.
func TestAgedOutKeepsTheLastAcceptedValue(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewHistoryLog(4)
		good := rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		tb.CaughtUp(t, log)
		bad := log.Set("route.t.a", "\xff")
		tb.CaughtUp(t, log)
		log.AgeOut("route.t.a", true)
		tb.CaughtUp(t, log)
		if row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "a")); !ok || row.Value.NodeId != "1" || row.Rev.Seq() != good || row.Stale == nil || row.Stale.Revision != bad {
			t.Errorf("row %+v %v", row, ok)
		}
		if rejs := rig.Collect(t, tb.Routes.Rejected(testkit.Context(t))); len(rejs) != 1 || tb.Fold.Status().RejectedKeys != 1 {
			t.Errorf("rejected %v", rejs)
		}
	})
}
