package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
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

var errDevice = errors.New("device does not answer")

// inBubble runs a subtest on virtual time, with an empty log and store.
func inBubble(t *testing.T, name string, f func(*testing.T, *kvtest.Log, *rig.FaultStore)) {
	t.Run(name, func(t *testing.T) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			s := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
			t.Cleanup(func() { _ = s.Close() })
			f(t, rig.NewLog(), s)
		})
	})
}

// wantReadiness checks Ready after d of virtual time. The reason "" means ready.
func wantReadiness(t *testing.T, f *runtime.Fold, d time.Duration, reason runtime.NotReadyReason, detail string) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	got := &runtime.NotReadyError{}
	err := f.Status().Ready()
	if err != nil && !errors.As(err, &got) || got.Reason != reason || !strings.Contains(got.Detail, detail) {
		t.Errorf("Ready returns %v, want %q with %q", err, reason, detail)
	}
}

func TestFailuresThatPass(t *testing.T) {
	for name, c := range map[string]struct {
		err               error
		hook, keep, stops bool
	}{
		"full disk":       {err: store.ErrDiskFull, keep: true},
		"disk by default": {err: store.ErrDiskFull, stops: true},
		"store":           {err: errDevice, keep: true},
		"hook":            {err: rig.ErrHook, hook: true, keep: true},
		"hook by default": {err: rig.ErrHook, hook: true, stops: true},
		"corrupt":         {err: store.ErrCorrupt, keep: true, stops: true},
		"poisoned":        {err: fmt.Errorf("%w: %w", store.ErrPoisoned, store.ErrDiskFull), keep: true, stops: true},
	} {
		inBubble(t, name, func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
			var broken atomic.Bool
			fail := func(hook bool) error {
				if broken.Load() && hook == c.hook {
					return c.err
				}
				return nil
			}
			s.BeforeApply = func(int, *store.Batch, kv.Cursor) error { return fail(false) }
			o := withRecorder(&recorder{apply: func(context.Context, int, []ft.RouteEvent) error { return fail(true) }})
			o.Fold.KeepRetrying = c.keep
			tb := rig.Start(t, log, s, o)
			wantReadiness(t, tb.Fold, 0, "", "")
			broken.Store(true)
			rig.SetRoute(t, log, rig.Route("t", "a", "1"))
			if c.stops {
				wantReadiness(t, tb.Fold, time.Hour, runtime.NotReadyStopped, c.err.Error())
				return
			}
			wantReadiness(t, tb.Fold, time.Hour, runtime.NotReadyFailing, c.err.Error())
			log.LoseWatches()
			rig.SetRoute(t, log, rig.Route("t", "b", "2"))
			broken.Store(false)
			wantReadiness(t, tb.Fold, 10*time.Second, "", "")
			rig.WantRoute(t, tb, "t", "a", "1")
			rig.WantRoute(t, tb, "t", "b", "2")
			if text := tb.Fold.Status().FlushError; text != "" {
				t.Errorf("FlushError is still %q", text)
			}
		})
	}
}

// stuckWarnings counts the warnings about one part in a log.
type stuckWarnings struct {
	part runtime.StuckPart
	n    atomic.Int32
}

func (w *stuckWarnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), `WARN msg="fold: stuck"`) && strings.Contains(string(line), "part="+string(w.part)) {
		w.n.Add(1)
	}
	return len(line), nil
}

func TestStuckCallsAreReported(t *testing.T) {
	for part, detail := range map[runtime.StuckPart]string{runtime.StuckHook: "hook of table Route", runtime.StuckCommit: "commit running", runtime.StuckCallback: "callback running"} {
		inBubble(t, string(part), func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
			var slow atomic.Bool
			hang := func(p runtime.StuckPart) error {
				if p == part && slow.Swap(false) {
					time.Sleep(90 * time.Second)
				}
				return nil
			}
			warnings := &stuckWarnings{part: part}
			s.BeforeApply = func(int, *store.Batch, kv.Cursor) error { return hang(runtime.StuckCommit) }
			o := withRecorder(&recorder{apply: func(context.Context, int, []ft.RouteEvent) error { return hang(runtime.StuckHook) }})
			o.Fold = runtime.Options{OnApplied: func(runtime.Applied) { _ = hang(runtime.StuckCallback) }, Logger: slog.New(slog.NewTextHandler(warnings, nil))}
			tb := rig.Start(t, log, s, o)
			wantReadiness(t, tb.Fold, time.Hour, "", "")
			slow.Store(true)
			rig.SetRoute(t, log, rig.Route("t", "a", "1"))
			wantReadiness(t, tb.Fold, runtime.DefaultStuckAfter-1, "", "")
			wantReadiness(t, tb.Fold, 1, runtime.NotReadyStuck, detail)
			if state := tb.Fold.Status().State; state != runtime.StateStuck {
				t.Errorf("state %s", state)
			}
			wantReadiness(t, tb.Fold, time.Hour, "", "")
			if n := warnings.n.Load(); n != 2 {
				t.Errorf("%d warnings, want one at the limit and one a minute later", n)
			}
		})
	}
	inBubble(t, "parse", func(t *testing.T, log *kvtest.Log, _ *rig.FaultStore) {
		log.Set("a", "1")
		warnings := &stuckWarnings{part: runtime.StuckParse}
		c := runtime.WatchConfig{Watcher: log, StuckAfter: time.Second, Logger: slog.New(slog.NewTextHandler(warnings, nil))}
		parse := func(*kv.Update) (int, bool) { time.Sleep(2 * time.Second); return 0, false }
		if _, err := runtime.WatchApplied(testkit.Context(t), c, parse, func(context.Context, []int) error { return nil }); err != nil || warnings.n.Load() != 1 {
			t.Errorf("%d warnings, %v", warnings.n.Load(), err)
		}
	})
}

func TestReadinessFollowsTheWatch(t *testing.T) {
	inBubble(t, "logstore", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		away := kvtest.Fault{At: kvtest.PointOpen, Times: 1000, Err: errDevice}
		log.Inject(away)
		tb := rig.Start(t, log, s, rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{Hydrated: func(runtime.Cursor) { time.Sleep(time.Second) }}}})
		wantReadiness(t, tb.Fold, time.Minute, runtime.NotReadyNotHydrated, errDevice.Error())
		log.ClearFaults()
		tb.Hydrated(t)
		wantReadiness(t, tb.Fold, 0, "", "")
		log.Inject(away)
		log.LoseWatches()
		wantReadiness(t, tb.Fold, time.Minute, runtime.NotReadyWatchDown, errDevice.Error())
		log.ClearFaults()
		wantReadiness(t, tb.Fold, time.Minute, "", "")
		tb.Close(t)
		wantReadiness(t, tb.Fold, 0, runtime.NotReadyStopped, "")
	})
}
