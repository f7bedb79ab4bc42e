package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// rejectBad rejects the first route to node "bad".
func rejectBad(_ context.Context, _ int, events []ft.RouteEvent) error {
	for _, e := range events {
		if e.New.GetNodeId() == "bad" {
			return fmt.Errorf("wrapped: %w", runtime.Reject(e, rig.ErrHook))
		}
	}
	return nil
}

func withRecorder(r *recorder) rig.StartOptions {
	return rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r), runtime.Resident()}}
}

func TestHookRejectionKeepsTheOldRow(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewHistoryLog(10)
		for _, w := range [][2]string{{"a", "1"}, {"a", "bad"}, {"a", "2"}, {"b", "bad"}, {"a", "bad"}, {"c", "3"}} {
			rig.SetRoute(t, log, rig.Route("t", w[0], w[1]))
		}
		log.Set(rig.RouteKey("t", "c").String(), "\xff")
		r := &recorder{apply: rejectBad}
		check := func(tb *rig.Tables) {
			t.Helper()
			rig.WantRoute(t, tb, "t", "a", "2")
			rig.WantRoute(t, tb, "t", "b", "")
			if v, _ := tb.Routes.Peek(rig.RouteKey("t", "a")); v.GetNodeId() != "2" {
				t.Errorf("Peek returns %v", v)
			}
			all := rig.Collect(t, tb.Routes.Rejected(t.Context()))
			if len(all) != 3 || all[0].Error() != `table Route: key "route.t.a": revision 5: HOOK: hook says no` || all[2].Code != runtime.ValueDecode {
				t.Errorf("rejections %v", all)
			}
		}
		tb := rig.Start(t, resumeFromStart{log}, rig.OpenStore(t, b, dir), withRecorder(r))
		tb.CaughtUp(t, log)
		if got := r.take(); got != "put a 1<-, put a 2<1, put c 3<-" {
			t.Errorf("the hook accepted %q", got)
		}
		check(tb)
		tb.Close(t)

		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), withRecorder(r))
		check(tb)
		if !slices.Equal(r.loaded, []string{"a", "c"}) {
			t.Errorf("loaded %v", r.loaded)
		}
		rig.SetRoute(t, log, rig.Route("t", "b", "4"))
		tb.CaughtUp(t, log)
		rig.WantRoute(t, tb, "t", "b", "4")
		if n := tb.Fold.Status().RejectedKeys; n != 2 {
			t.Errorf("%d rejected keys after a good value", n)
		}
	})
}

// Rows, indexes, the count, a feed and the hook's own state agree, while the hook rejects rows and sometimes fails.
func TestHookRejectionDropsTheRowEverywhere(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log, rnd := rig.NewHistoryLog(64), testkit.Rand(t, 1, 2)
		want, hooked, fed := map[ix.TaggedKey]string{}, map[ix.TaggedKey]string{}, map[ix.TaggedKey]string{}
		record := func(m map[ix.TaggedKey]string, e ix.TaggedEvent) {
			m[e.Key] = e.New.GetKind()
			if e.Op != runtime.OpPut {
				delete(m, e.Key)
			}
		}
		calls := 0
		hook := ix.TaggedHookFuncs{Apply: func(_ context.Context, events []ix.TaggedEvent) (err error) {
			if calls++; calls%5 == 0 {
				return errDevice
			}
			for _, e := range events {
				if e.New.GetKind() == "bad" {
					err = errors.Join(err, runtime.Reject(e, rig.ErrHook), runtime.Reject(e, nil))
				} else {
					record(hooked, e)
				}
			}
			clear(events)
			return err
		}}
		o := runtime.Options{Batch: runtime.BatchOptions{Window: time.Second}}
		tb, err := rig.StartIndexed(t.Context(), log, rig.OpenStore(t, rig.Backends[0], dir), o, ix.WithTaggedHooks(hook))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tb.Fold.Close() }()
		go func() {
			for e, err := range tb.Tagged.Table.Watch(t.Context(), nil) {
				if err == nil {
					record(fed, e)
				}
			}
		}()
		for range 10 {
			for range 100 {
				synctest.Wait() // a segment for each write
				k, kind := ix.TaggedKey{ID: rnd.Uint32N(30)}, []string{"a", "b", "bad", "garbage"}[rnd.IntN(4)]
				want[k] = kind
				if len(kind) > 1 {
					delete(want, k)
				}
				if kind == "garbage" {
					log.Set(k.String(), "\xff")
				} else {
					rig.Set(t, log, k.String(), &indexedv1.Tagged{Id: k.ID, Kind: kind, Tags: []string{"x"}})
				}
			}
			tb.CaughtUp(t, log)
			synctest.Wait()
			all, rows := ix.TaggedAll(), map[ix.TaggedKey]string{}
			for _, row := range rig.Collect(t, tb.Tagged.List(t.Context(), all)) {
				rows[row.Key] = row.Value.Kind
			}
			n, err := tb.Tagged.Count(t.Context(), all)
			if err = errors.Join(err, tb.Check(t.Context())); err != nil || int(n) != len(want) || !maps.Equal(rows, want) || !maps.Equal(hooked, want) || !maps.Equal(fed, want) {
				t.Fatalf("%v, count %d\nwant %v\nrows %v\nhook %v\nfeed %v", err, n, want, rows, hooked, fed)
			}
		}
	})
}

func TestManyHookRejectionsInTwoTables(t *testing.T) {
	const n = 2000
	log, delivered := rig.NewLog(), 0
	for i := range uint32(n) {
		rig.Set(t, log, ft.DroppedKey{ID: i}.String(), &foldtestv1.Dropped{Id: i, Text: "x"})
		rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), []string{"good", "bad"}[i%2]))
	}
	r := &recorder{apply: func(ctx context.Context, call int, events []ft.RouteEvent) error {
		delivered += len(events)
		return rejectBad(ctx, call, events)
	}}
	o := withRecorder(r)
	o.Dropped = []runtime.TableOption{ft.WithDroppedHooks(ft.DroppedHookFuncs{Apply: func(_ context.Context, events []ft.DroppedEvent) error {
		return runtime.Reject(events[0], rig.ErrHook) // also the deletes that replace the puts
	}})}
	tb := rig.Start(t, resumeFromStart{log}, rig.OpenStore(t, rig.Backends[0], t.TempDir()), o)
	tb.CaughtUp(t, log)
	if s := tb.Fold.Status(); s.RejectedKeys != n+n/2 || s.Rejections != n+n/2 || len(r.seen) != n/2 || delivered > 64*n {
		t.Errorf("%d events accepted of %d delivered, status %+v", len(r.seen), delivered, s)
	}
}

func TestHookRejectionHalts(t *testing.T) {
	log := rig.NewLog()
	rig.Set(t, log, ft.HaltedKey{ID: "a"}.String(), &foldtestv1.Halted{Id: []byte("a")})
	b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Logger: rig.Quiet, KeepRetrying: true})
	_, err := ft.RegisterHalted(b, ft.WithHaltedHooks(ft.HaltedHookFuncs{Apply: func(_ context.Context, events []ft.HaltedEvent) error {
		return runtime.Reject(events[0], rig.ErrHook)
	}}))
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	var halt *runtime.HaltError
	if err := f.WaitHydrated(testkit.Context(t)); !errors.As(err, &halt) || halt.Rejection.Code != runtime.Hook || !f.Cursor().IsNone() {
		t.Errorf("at %v: %v", f.Cursor(), err)
	}
}

func TestWhatIsNoRejectionFailsTheBatch(t *testing.T) {
	var first error
	for name, fail := range map[string]func(ft.RouteEvent) error{
		"joined with an error": func(e ft.RouteEvent) error { return errors.Join(runtime.Reject(e, nil), rig.ErrHook) },
		"made-up event":        func(e ft.RouteEvent) error { return runtime.Reject(ft.RouteEvent{Op: e.Op, Key: e.Key}, rig.ErrHook) },
		"event of an earlier call": func(e ft.RouteEvent) error {
			if first == nil {
				first = runtime.Reject(e, rig.ErrHook)
			}
			return first
		},
	} {
		inBubble(t, name, func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
			rig.SetRoute(t, log, rig.Route("t", "a", "1"))
			rig.SetRoute(t, log, rig.Route("t", "b", "1"))
			r := &recorder{apply: func(_ context.Context, _ int, events []ft.RouteEvent) error { return fail(events[0]) }}
			tb := rig.Start(t, resumeFromStart{log}, s, withRecorder(r))
			<-tb.Fold.Done()
			if !errors.Is(tb.Fold.Err(), rig.ErrHook) || !tb.Fold.Cursor().IsNone() {
				t.Errorf("at %v: %v", tb.Fold.Cursor(), tb.Fold.Err())
			}
		})
	}
}

// A run without the table makes the next one check all stored values again, without hooks.
func TestHookRejectionSurvivesARefold(t *testing.T) {
	dir, log := t.TempDir(), rig.NewLog()
	rig.SetRoute(t, log, rig.Route("t", "a", "bad"))
	r := &recorder{apply: rejectBad}
	o := withRecorder(r)
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), o)
	tb.CaughtUp(t, log)
	tb.Close(t)
	f, err := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), runtime.Options{Logger: rig.Quiet}).Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	refolded := false
	o.Fold.Events.Rebuild = func(runtime.RebuildProgress) { refolded = true }
	tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), o)
	rig.WantRoute(t, tb, "t", "a", "")
	if !refolded || len(r.loaded) > 0 {
		t.Errorf("refolded %v, loaded %v", refolded, r.loaded)
	}
}
