package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// recorder is a hook that records its calls.
type recorder struct {
	ft.UnimplementedRouteHooks
	mu     sync.Mutex
	loaded []string
	seen   []string
	apply  func(ctx context.Context, call int, events []ft.RouteEvent) error
	calls  int
}

func (r *recorder) LoadRoute(_ context.Context, rows iter.Seq2[ft.RouteRow, error]) error {
	for row, err := range rows {
		if err != nil {
			return err
		}
		r.loaded = append(r.loaded, row.Key.Domain)
	}
	return nil
}

func (r *recorder) ApplyRoute(ctx context.Context, events []ft.RouteEvent) error {
	r.mu.Lock()
	r.calls++
	call := r.calls
	r.mu.Unlock()
	if r.apply != nil {
		if err := r.apply(ctx, call, events); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range events {
		e := &events[i]
		old := "-"
		if v, ok, err := e.Old(); err != nil {
			return err
		} else if ok {
			old = v.NodeId
		}
		r.seen = append(r.seen, fmt.Sprintf("%v %s %s<%s", e.Op, e.Key.Domain, e.New.GetNodeId(), old))
	}
	return nil
}

func (r *recorder) take() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := strings.Join(r.seen, ", ")
	r.seen = nil
	return s
}

func TestHooksSeeEveryChangeInOrder(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		r := &recorder{}
		o := rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r)}}
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		tb.Hydrated(t)
		if got := r.take(); got != "put a 1<-" || len(r.loaded) != 0 {
			t.Fatalf("hydrating: %q, loaded %v", got, r.loaded)
		}
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		tb.CaughtUp(t, log)
		if got := r.take(); got != "put a 2<1" {
			t.Fatalf("live: %q", got)
		}
		tb.Close(t)

		rig.SetRoute(t, log, rig.Route("t", "b", "3"))
		log.Remove(rig.RouteKey("t", "a").String())
		r2 := &recorder{}
		o.Routes = []runtime.TableOption{ft.WithRouteHooks(r2)}
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		if strings.Join(r2.loaded, " ") != "a" {
			t.Fatalf("loaded %v", r2.loaded)
		}
		tb.CaughtUp(t, log)
		if got := r2.take(); got != "put b 3<-, delete a <2" {
			t.Fatalf("after the restart: %q", got)
		}
	})
}

// TestOldWithinABatch delivers several changes of one key together.
func TestOldWithinABatch(t *testing.T) {
	log := rig.NewHistoryLog(8)
	r := &recorder{}
	for _, n := range []string{"1", "2"} {
		rig.SetRoute(t, log, rig.Route("t", "a", n))
	}
	dir := t.TempDir()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
	tb.Hydrated(t)
	tb.Close(t)
	rig.SetRoute(t, log, rig.Route("t", "a", "3"))
	log.Remove(rig.RouteKey("t", "a").String())
	rig.SetRoute(t, log, rig.Route("t", "a", "4"))
	tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r)}})
	tb.CaughtUp(t, log)
	if got := r.take(); got != "put a 3<2, delete a <3, put a 4<-" {
		t.Fatalf("%q", got)
	}
}

func TestHookErrorBringsTheBatchAgain(t *testing.T) {
	for _, panics := range []bool{false, true} {
		t.Run(fmt.Sprintf("panics=%v", panics), func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := rig.NewLog()
				r := &recorder{apply: func(_ context.Context, call int, _ []ft.RouteEvent) error {
					if call < 4 && panics {
						panic("at the disco")
					}
					if call < 4 {
						return rig.ErrHook
					}
					return nil
				}}
				var failed []int
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{
					Routes: []runtime.TableOption{ft.WithRouteHooks(r)},
					Fold:   runtime.Options{Events: runtime.Events{FlushFailed: func(_ error, n int) { failed = append(failed, n) }}},
				})
				tb.Hydrated(t)
				began := time.Now()
				rig.SetRoute(t, log, rig.Route("t", "a", "1"))
				tb.CaughtUp(t, log)
				if waited := time.Since(began); waited < 350*time.Millisecond || waited > 600*time.Millisecond {
					t.Errorf("three failures took %v of backoff, want 350 ms and up to half of it again", waited)
				}
				if got := r.take(); got != "put a 1<-" || fmt.Sprint(failed) != "[1 2 3]" {
					t.Errorf("seen %q, failures %v", got, failed)
				}
				tb.Close(t)
			})
		})
	}
}

func TestHookThatNeverWorksStopsTheFold(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "kept", "0"))
		r := &recorder{apply: func(_ context.Context, call int, _ []ft.RouteEvent) error {
			if call > 1 {
				return rig.ErrHook
			}
			return nil
		}}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r)}})
		tb.Hydrated(t)
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		<-tb.Fold.Done()
		var fs *runtime.FailStopError
		var he *runtime.HookError
		if err := tb.Fold.Err(); !errors.As(err, &fs) || fs.Failures != 16 || !errors.As(err, &he) || he.Table != "Route" || he.First != 2 || he.Last != 2 || !errors.Is(err, rig.ErrHook) || !strings.Contains(err.Error(), "16 consecutive times") {
			t.Errorf("stopped with %v", err)
		}
		if st := tb.Fold.Status(); st.State != runtime.StateStopped || st.Applied != 1 {
			t.Errorf("status %+v", st)
		}
		rig.WantRoute(t, tb, "t", "kept", "0")
		rig.WantRoute(t, tb, "t", "a", "")
		if err := tb.Fold.WaitApplied(testkit.Context(t), runtime.Seq(2)); !errors.Is(err, runtime.ErrStopped) || !errors.Is(err, rig.ErrHook) {
			t.Errorf("waiting for what never comes: %v", err)
		}
		tb.Close(t)
	})
}

func TestStoreFailureLeavesNoGap(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		r := &recorder{}
		var applied []runtime.Applied
		s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
		tb := rig.Start(t, log, s, rig.StartOptions{
			Routes: []runtime.TableOption{ft.WithRouteHooks(r)},
			Fold:   runtime.Options{OnApplied: func(a runtime.Applied) { applied = append(applied, a) }},
		})
		tb.Hydrated(t)
		s.Mu.Lock()
		s.Applies = 0
		s.BeforeApply = func(n int, _ *store.Batch, _ kv.Cursor) error {
			if n <= 5 {
				return errors.New("disk is sulking")
			}
			return nil
		}
		s.Mu.Unlock()
		for i := range 5 {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "n"))
			time.Sleep(20 * time.Millisecond) // virtual: lets each become a batch of its own
		}
		tb.CaughtUp(t, log)
		if got := r.take(); got != "put 0 n<-, put 1 n<-, put 2 n<-, put 3 n<-, put 4 n<-" {
			t.Errorf("hooks saw %q: none may run again for a store's failure", got)
		}
		last := uint64(0)
		for _, a := range applied {
			if a.Cursor.Revision() <= last {
				t.Errorf("applied %v after %d", a.Cursor, last)
			}
			last = a.Cursor.Revision()
		}
		if rows := rig.Collect(t, tb.Routes.List(testkit.Context(t), ft.RouteAll())); len(rows) != 5 || last != 5 {
			t.Errorf("%d rows, last applied %d", len(rows), last)
		}
		tb.Close(t)
	})
}

func TestStoreThatNeverWorksStopsTheFold(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "kept", "0"))
		s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
		tb := rig.Start(t, log, s, rig.StartOptions{})
		tb.Hydrated(t)
		s.Mu.Lock()
		s.BeforeApply = func(int, *store.Batch, kv.Cursor) error { return store.ErrDiskFull }
		s.Mu.Unlock()
		began := time.Now()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		<-tb.Fold.Done()
		if took := time.Since(began); took < 40*time.Second || took > 80*time.Second {
			t.Errorf("16 failures took %v of backoff", took)
		}
		var fs *runtime.FailStopError
		if err := tb.Fold.Err(); !errors.As(err, &fs) || !errors.Is(err, store.ErrDiskFull) || fs.Cursor != kv.CursorAt(1) || fs.Hint() == "" {
			t.Errorf("stopped with %v", err)
		}
		rig.WantRoute(t, tb, "t", "kept", "0")
		tb.Close(t)
	})
}

func TestCloseFlushesWhatWasReceived(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: runtime.Options{Batch: runtime.BatchOptions{Window: time.Hour}}})
		tb.Hydrated(t)
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		synctest.Wait()
		rig.WantRoute(t, tb, "t", "a", "")
		if err := tb.Fold.Close(); err != nil {
			t.Error(err)
		}
		s := rig.OpenStore(t, rig.Backends[0], dir)
		if s.Cursor() != kv.CursorAt(1) {
			t.Errorf("cursor %v after Close", s.Cursor())
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestSlowHookAndClose(t *testing.T) {
	for _, heeds := range []bool{true, false} {
		t.Run(fmt.Sprintf("heeds its context=%v", heeds), func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := rig.NewLog()
				r := &recorder{apply: func(ctx context.Context, _ int, _ []ft.RouteEvent) error {
					if !heeds {
						ctx = context.Background()
					}
					select {
					case <-time.After(time.Minute):
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				}}
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r)}, Fold: runtime.Options{ShutdownTimeout: 5 * time.Second}})
				tb.Hydrated(t)
				rig.SetRoute(t, log, rig.Route("t", "a", "1"))
				synctest.Wait()
				began := time.Now()
				err := tb.Fold.Close()
				if took := time.Since(began); took < 3750*time.Millisecond || took > 5*time.Second {
					t.Errorf("Close took %v", took)
				}
				var late *runtime.ShutdownError
				if !errors.As(err, &late) || late.Pending != 1 || !late.Committed.IsNone() {
					t.Errorf("Close gave %v", err)
				}
				if again := tb.Fold.Close(); !errors.Is(again, err) {
					t.Errorf("the second Close gave %v", again)
				}
				time.Sleep(time.Minute) // virtual: the hook ends by itself
			})
		})
	}
}

func TestSlowHookIsWaitedFor(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		r := &recorder{apply: func(context.Context, int, []ft.RouteEvent) error {
			time.Sleep(time.Minute) // virtual
			return nil
		}}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r)}})
		tb.Hydrated(t)
		for i := range 200 {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "n"))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if err := tb.Fold.WaitApplied(ctx, runtime.Seq(200)); err != nil {
			t.Error(err)
		}
		if r.calls > 3 {
			t.Errorf("%d calls for 200 updates that came while the hook was busy", r.calls)
		}
		tb.Close(t)
	})
}

func TestLoadHookFailureFailsStart(t *testing.T) {
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	h := ft.RouteHookFuncs{Load: func(context.Context, iter.Seq2[ft.RouteRow, error]) error { return rig.ErrHook }}
	_, err := rig.TryStart(t, rig.NewLog(), s, rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(h)}})
	var he *runtime.HookError
	if !errors.As(err, &he) || !errors.Is(err, rig.ErrHook) || he.Table != "Route" {
		t.Fatalf("start with a failing Load hook: %v", err)
	}
}

// TestCloseIsNoLoss: a clean shutdown is not reported as a lost watch.
func TestCloseIsNoLoss(t *testing.T) {
	var lost []error
	tb := rig.Start(t, rig.NewLog(), rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{
		Fold: runtime.Options{Events: runtime.Events{WatchLost: func(err error) { lost = append(lost, err) }}},
	})
	tb.Hydrated(t)
	tb.Close(t)
	if len(lost) > 0 {
		t.Fatalf("Close reported %v", lost)
	}
}

// TestCutAndBurst: a watch of a small bucket is lost, and every key is rewritten before the next one opens. On a log that evicts
// nothing the fold continues. On one that does, and at a cold start, it is an expiry.
func TestCutAndBurst(t *testing.T) {
	for _, evicts := range []bool{false, true} {
		t.Run(fmt.Sprintf("evicts=%v", evicts), func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: evicts}})
				rig.SetRoute(t, log, rig.Route("t", "a", "0"))
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				tb.Hydrated(t)
				cut := func() {
					log.LoseWatches()
					for i := range 50 {
						rig.SetRoute(t, log, rig.Route("t", "a", fmt.Sprint(i)))
					}
				}
				cut()
				if evicts {
					rig.WaitEnded(t, tb)
					if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrCursorExpired) {
						t.Errorf("stopped with %v", err)
					}
					rig.WantRoute(t, tb, "t", "a", "0")
					tb.Close(t)
					return
				}
				tb.CaughtUp(t, log)
				rig.WantRoute(t, tb, "t", "a", "49")
				tb.Close(t)
				cut()
				off := runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}
				tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: off})
				rig.WaitEnded(t, tb)
				if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrCursorExpired) {
					t.Errorf("a cold start over a hole stopped with %v", err)
				}
				tb.Close(t)
				tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				tb.CaughtUp(t, log)
				rig.WantRoute(t, tb, "t", "a", "49")
				tb.Close(t)
			})
		})
	}
}

// TestCutOnALogThatEvicted: a watch of a log that evicts is lost, a value ages out, and nothing is evicted any more when the
// next watch is opened: what is missing was not superseded, so it is an expiry.
func TestCutOnALogThatEvicted(t *testing.T) {
	for name, turnOn := range map[string]func(log *kvtest.Log){
		"when the watch began": func(*kvtest.Log) {},
		"at a reading since": func(log *kvtest.Log) {
			log.SetLimits(kvtest.Limits{Evicts: true})
			time.Sleep(2 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: name == "when the watch began"}})
				rig.SetRoute(t, log, rig.Route("t", "a", ""))
				rig.SetRoute(t, log, rig.Route("t", "a", "0"))
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				tb.Hydrated(t)
				turnOn(log)
				log.LoseWatches()
				rig.SetRoute(t, log, rig.Route("t", "b", "1"))
				rig.SetRoute(t, log, rig.Route("t", "a", "2"))
				log.EvictTo(4)
				log.SetLimits(kvtest.Limits{})
				rig.WaitEnded(t, tb)
				if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrRepairRefused) {
					t.Errorf("it stopped with %v", err)
				}
				rig.WantRoute(t, tb, "t", "a", "0")
				tb.Close(t)
			})
		})
	}
}
