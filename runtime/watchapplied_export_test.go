package fold_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func TestExportCommitsWhatWasReceived(t *testing.T) {
	for name, c := range map[string]struct {
		hook error
		want uint64
	}{"open window": {nil, 1}, "failing hook": {rig.ErrHook, 0}} {
		inBubble(t, name, func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
			o := withRecorder(&recorder{apply: func(context.Context, int, []ft.RouteEvent) error { return c.hook }})
			o.Fold.Batch.Window = time.Hour
			tb := rig.Start(t, log, s, o)
			tb.Hydrated(t)
			rig.SetRoute(t, log, rig.Route("t", "a", "1"))
			synctest.Wait()
			if m, err := tb.Fold.Export(testkit.Context(t), filepath.Join(t.TempDir(), "a")); err != nil || m.Cursor.Revision() != c.want {
				t.Errorf("exported at %v, %v", m.Cursor, err)
			}
		})
	}
}

// The restore goes through the hooks of the other node in batches of its Max, and they can reject rows.
func TestExportOfWatchAppliedRestoresAFold(t *testing.T) {
	inBubble(t, "logstore", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		log.SetLimits(kvtest.Limits{Evicts: true})
		dir, exports := t.TempDir(), t.TempDir()
		rig.SetRoute(t, log, rig.Route("t", "0", "old"))
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.CaughtUp(t, log)
		tb.Close(t)

		var e runtime.Exporter
		if _, err := e.Export(testkit.Context(t), exports); !errors.Is(err, runtime.ErrNotStarted) {
			t.Errorf("before the start: %v", err)
		}
		c := runtime.WatchConfig{Watcher: struct{ kv.Watcher }{log}, Store: s, Exporter: &e, Batch: runtime.BatchOptions{Window: time.Hour}}
		a := apply(c, nil)
		for i, node := range []string{"bad", "n", "n", "n", "n"} {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), node))
		}
		synctest.Wait()
		if _, err := apply(c, nil).stop(); err == nil {
			t.Error("two watches share an Exporter")
		}
		if m, err := e.Export(testkit.Context(t), filepath.Join(exports, "1")); err != nil || m.Cursor.Revision() != 6 {
			t.Errorf("exported at %v, %v", m.Cursor, err)
		}
		if _, err := a.stop(); err != nil {
			t.Error(err)
		}
		if _, err := e.Export(testkit.Context(t), t.TempDir()); !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("after the end: %v", err)
		}

		log.EvictTo(6)
		o := withRecorder(&recorder{apply: func(ctx context.Context, call int, events []ft.RouteEvent) error {
			if len(events) > 2 {
				t.Errorf("a batch of %d events", len(events))
			}
			return rejectBad(ctx, call, events)
		}})
		o.Fold.Batch.Max = 2
		o.Fold.Repair.Source = &artifact.LocalSource{Dir: exports, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{s.Kind()}}}
		tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), o)
		tb.CaughtUp(t, log)
		rig.WantRoute(t, tb, "t", "0", "old")
		rig.WantRoute(t, tb, "t", "1", "n")
	})
}

// A store without a recorded scope gets one even if no update arrives. From then on it can narrow, but not widen.
func TestWatchAppliedRecordsItsScope(t *testing.T) {
	inBubble(t, "logstore", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		log.Set("a.b.c", "1")
		run := func(prefix string) error {
			scope, err := kv.Prefixes(prefix)
			if err != nil {
				return err
			}
			a := apply(runtime.WatchConfig{Watcher: log, Store: s, Scope: scope}, nil)
			synctest.Wait()
			_, err = a.stop()
			return err
		}
		unlabel := &store.Batch{Ops: []store.Op{{Key: store.MetaKey(store.MetaScope), Delete: true}, {Key: store.MetaKey(store.MetaBucket), Delete: true}}}
		if err := errors.Join(run("a."), s.Apply(t.Context(), unlabel, s.Cursor())); err != nil {
			t.Fatal(err)
		}
		for _, prefix := range []string{"a.", "a.b."} {
			if err := run(prefix); err != nil {
				t.Fatal(err)
			}
			m, err := artifact.Export(t.Context(), s, filepath.Join(t.TempDir(), "a"), artifact.ExportOptions{})
			if err != nil || m.Bucket != "test" || m.Scope.String() != prefix {
				t.Errorf("exported %+v, %v", m, err)
			}
		}
		var wider *runtime.ScopeError
		if err := run("a."); !errors.As(err, &wider) {
			t.Errorf("a wider scope: %v", err)
		}
	})
}

func TestOldRevisionsAreNotApplied(t *testing.T) {
	deliver := func(revs ...uint64) []kvtest.Turn {
		var updates []kv.Update
		for _, rev := range revs {
			updates = append(updates, kv.Update{Key: "k", Op: kv.OpPut, Version: kv.Revision(rev)})
		}
		return []kvtest.Turn{kvtest.Deliver(updates...)}
	}
	info := kv.LogInfo{Bucket: "test", First: 1, Last: 5}
	script := kvtest.NewScript(info,
		kvtest.Opening{Info: info, Turns: deliver(3, 5), End: kv.ErrWatchLost},
		kvtest.Opening{Info: info, Turns: slices.Concat(deliver(3, 4), deliver(5, 7, 6, 8))})
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	var got []uint64
	_, err := runtime.WatchApplied(ctx, runtime.WatchConfig{Watcher: script, Logger: rig.Quiet},
		func(u *kv.Update) (uint64, bool) { return u.Version.Seq(), true },
		func(_ context.Context, revs []uint64) error {
			if got = append(got, revs...); slices.Contains(got, 8) {
				cancel()
			}
			return nil
		})
	if want := []uint64{3, 5, 7, 8}; err != nil || !slices.Equal(got, want) {
		t.Errorf("applied %v, %v; want %v", got, err, want)
	}
}
