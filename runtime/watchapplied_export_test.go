package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/kvscript"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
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
	deliver := func(revs ...uint64) []kvscript.Turn {
		var updates []kv.Update
		for _, rev := range revs {
			updates = append(updates, kv.Update{Key: "k", Op: kv.OpPut, Version: kv.Revision(rev)})
		}
		return []kvscript.Turn{kvscript.Deliver(updates...)}
	}
	info := kv.LogInfo{Bucket: "test", First: 1, Last: 5}
	script := kvscript.NewScript(info,
		kvscript.Opening{Info: info, Turns: deliver(3, 5), End: kv.ErrWatchLost},
		kvscript.Opening{Info: info, Turns: slices.Concat(deliver(3, 4), deliver(5, 7, 6, 8))})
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

// applier is a WatchApplied on a goroutine of its own. It leaves out values that begin with '!', and panics in parse on
// those that begin with '?'.
type applier struct {
	mu      sync.Mutex
	batches []string
	flushed []uint64 // cursors that were reported
	last    runtime.Applied
	before  func(batch string) error
	cancel  context.CancelFunc
	done    chan struct{}
	cursor  runtime.Cursor
	err     error
}

func apply(c runtime.WatchConfig, before func(batch string) error) *applier {
	ctx, cancel := context.WithCancel(context.Background())
	a := &applier{before: before, cancel: cancel, done: make(chan struct{})}
	c.Logger = rig.Quiet
	c.OnApplied = func(x runtime.Applied) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.flushed = append(a.flushed, x.Cursor.Revision())
		a.last = x
	}
	go func() {
		defer close(a.done)
		a.cursor, a.err = runtime.WatchApplied(ctx, c, parseText, a.apply)
	}()
	return a
}

func parseText(u *kv.Update) (string, bool) {
	text := string(u.Value)
	if strings.HasPrefix(text, "?") {
		panic("cannot parse " + text)
	}
	if u.Op != kv.OpPut {
		text = u.Op.String()
	}
	return fmt.Sprintf("%v:%s=%s", u.Version, u.Key, text), !strings.HasPrefix(text, "!")
}

func (a *applier) apply(_ context.Context, items []string) error {
	batch := strings.Join(items, " ")
	if a.before != nil {
		if err := a.before(batch); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.batches = append(a.batches, batch)
	return nil
}

func (a *applier) seen() string {
	synctest.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	return strings.Join(a.batches, " | ")
}

func (a *applier) reported() string {
	synctest.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	return fmt.Sprint(a.flushed)
}

func (a *applier) stop() (runtime.Cursor, error) {
	a.cancel()
	<-a.done
	return a.cursor, a.err
}

func put(rev uint64, key, value string) kv.Update {
	return kv.Update{Key: key, Value: []byte(value), Version: kv.Revision(rev), Op: kv.OpPut, Reason: kv.ReasonUser, UnixNano: int64(rev)}
}

// withAndWithoutStore runs f in a bubble, without a store and with each kind of one.
func withAndWithoutStore(t *testing.T, f func(t *testing.T, c runtime.WatchConfig)) {
	t.Run("no store", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, runtime.WatchConfig{}) })
	})
	t.Run("store", func(t *testing.T) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			s := rig.OpenStore(t, rig.Backends[0], dir)
			f(t, runtime.WatchConfig{Store: s})
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	})
}

func checkEnd(t *testing.T, a *applier, c runtime.WatchConfig, cursor uint64, want error) {
	t.Helper()
	got, err := a.stop()
	if got != kv.CursorAt(cursor) || !errors.Is(err, want) || want == nil && err != nil {
		t.Errorf("ended at %v with %v, want %d and %v", got, err, cursor, want)
	}
	if c.Store != nil && c.Store.Cursor() != got {
		t.Errorf("the store is at %v", c.Store.Cursor())
	}
}
