package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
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
)

// logText collects a log.
type logText struct {
	mu   sync.Mutex
	text []byte
}

func (l *logText) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, b...)
	return len(b), nil
}

func (l *logText) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *logText) want(t *testing.T, n int, part string) {
	t.Helper()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := strings.Count(string(l.text), part); got != n {
		t.Errorf("the log has %q %d times, want %d:\n%s", part, got, n, l.text)
	}
}

func TestTableStatusSurvivesRestart(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
	tb.Hydrated(t)
	rig.SetRoute(t, log, rig.Route("t", "a", "1"))
	for _, key := range []string{"route.t.b", "route.t.c", runtime.KeyString(ft.DroppedKey{})} {
		log.Set(key, "\xff")
	}
	tb.CaughtUp(t, log)
	if s := tb.Fold.Status(); s.Tables[0].Rows != nil || s.Resumed {
		t.Errorf("new and not counted: %+v", s)
	}
	if _, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll()); err != nil {
		t.Fatal(err)
	}
	rig.SetRoute(t, log, rig.Route("t", "b", "1"))
	log.Remove("route.t.a")
	rig.SetRoute(t, log, rig.Route("t", "d", "1"))
	tb.CaughtUp(t, log)
	s := tb.Fold.Status()
	if r, d := s.Tables[0], s.Tables[4]; *r.Rows != 2 || r.Updates != 6 || r.Removed != 1 || r.Rejections != 2 || r.RejectedKeys != 1 || d.Updates != 1 || d.Removed != 0 {
		t.Errorf("routes: %+v, dropped: %+v", r, d)
	}
	tb.Close(t)
	s = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{}).Fold.Status()
	if r, d := s.Tables[0], s.Tables[4]; !s.Resumed || *r.Rows != 2 || r.RejectedKeys != 1 || d.RejectedKeys != 1 {
		t.Errorf("after a restart, routes: %+v, dropped: %+v", r, d)
	}
}

func TestWarningsHaveKeysAndReasons(t *testing.T) {
	inBubble(t, "once a minute", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		var out logText
		o := withRecorder(&recorder{apply: func(_ context.Context, _ int, events []ft.RouteEvent) error {
			return runtime.Reject(events[0], errors.New("bad node"))
		}})
		o.Fold.Logger = out.logger()
		tb := rig.Start(t, log, s, o)
		for range 90 {
			rig.SetRoute(t, log, rig.Route("t", "a", "secret"))
			log.Set("stray.key", "secret")
			time.Sleep(time.Second)
		}
		out.want(t, 2, "table=Route key=route.t.a")
		out.want(t, 2, `code=HOOK err="bad node"`)
		out.want(t, 2, "key=stray.key")
		out.want(t, 0, "secret")

		log.Set("halted.AB", "\xff")
		out.want(t, 1, "fold: stopped")
		halt, _ := errors.AsType[*runtime.HaltError](tb.Fold.Err())
		detail := halt.Rejection.Err.Error()
		out.want(t, 2, halt.Rejection.Code.String()+": ") // the flush fails, and the fold stops
		if s := tb.Fold.Status(); !strings.Contains(s.Error, detail) || !strings.Contains(s.Error, "halted.AB") {
			t.Errorf("status: %+v", s)
		}
	})
}

func TestMassDelete(t *testing.T) {
	for name, c := range map[string]struct {
		rows, deletes          int
		pause                  time.Duration
		resident, before, mass bool
	}{
		"burst":            {rows: 300, deletes: 100, mass: true},
		"one short":        {rows: 300, deletes: 99},
		"over two minutes": {rows: 300, deletes: 250, pause: time.Second / 2, mass: true},
		"trickle":          {rows: 300, deletes: 300, pause: time.Second},
		"half of a table":  {rows: 40, deletes: 20, resident: true, mass: true},
		"less than half":   {rows: 41, deletes: 20, resident: true},
		"tiny table":       {rows: 9, deletes: 9, resident: true},
		"old markers":      {rows: 300, deletes: 300, before: true},
	} {
		inBubble(t, name, func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
			var out logText
			o := rig.StartOptions{Fold: runtime.Options{MassDeleteAt: 100, Logger: out.logger()}}
			if c.resident {
				o.Routes = append(o.Routes, runtime.Resident())
			}
			for i := range c.rows {
				rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "1"))
			}
			var tb *rig.Tables
			if !c.before {
				tb = rig.Start(t, log, s, o)
				tb.Hydrated(t)
			}
			for i := range c.deletes {
				log.Remove(fmt.Sprint("route.t.", i))
				time.Sleep(c.pause)
			}
			if c.before {
				tb = rig.Start(t, log, s, o)
			}
			tb.CaughtUp(t, log)
			d := tb.Fold.Status().Tables[0].MassDelete
			if (d != nil) != c.mass || c.mass && (d.Removed != uint64(c.deletes) || d.FirstRevision != uint64(c.rows+1) || d.FirstWritten.Unix() != d.Since.Unix()) {
				t.Fatalf("mass delete: %+v", d)
			}
			if c.mass && c.pause == 0 {
				out.want(t, 1, "fold: mass delete")
				out.want(t, 1, "removed_so_far=")
			}
		})
	}
}

func TestBehindSince(t *testing.T) {
	inBubble(t, "slow hook", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		tb := rig.Start(t, log, s, withRecorder(&recorder{apply: func(context.Context, int, []ft.RouteEvent) error {
			time.Sleep(time.Minute)
			return nil
		}}))
		time.Sleep(time.Hour)
		written := time.Now()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		time.Sleep(5 * time.Second)
		if s := tb.Fold.Status(); !s.BehindSince.Equal(written) || s.Busy == nil || s.Busy.Table != "Route" || s.Stuck != nil {
			t.Errorf("during the hook: %+v", s)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if s := tb.Fold.Status(); !s.BehindSince.IsZero() || s.Busy != nil || s.HookTimes.Sum != time.Minute {
			t.Errorf("after the hook: %+v", s)
		}
	})
	inBubble(t, "writes outside the scope", func(t *testing.T, log *kvtest.Log, s *rig.FaultStore) {
		log.Set("other.key", "")
		scope, _ := kv.Prefixes("route.")
		f, err := runtime.NewBuilder(log, s, runtime.Options{Scope: scope, Logger: rig.Quiet}).Start(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		time.Sleep(time.Minute)
		if s := f.Status(); !s.BehindSince.IsZero() || !s.WatchUp {
			t.Errorf("status: %+v", s)
		}
	})
}

// TestHooksSeeHydrating: the flag is set until the fold has first caught up, and not after.
func TestHooksSeeHydrating(t *testing.T) {
	log := rig.NewLog()
	var told []bool
	hooks := ft.RouteHookFuncs{Apply: func(_ context.Context, events []ft.RouteEvent) error {
		for i := range events {
			told = append(told, events[i].Hydrating)
		}
		return nil
	}}
	rig.SetRoute(t, log, rig.Route("t", "a", "n"))
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(hooks)}})
	tb.Hydrated(t)
	rig.SetRoute(t, log, rig.Route("t", "b", "n"))
	tb.CaughtUp(t, log)
	tb.Close(t)
	if !slices.Equal(told, []bool{true, false}) {
		t.Errorf("hydrating: %v, want true, then false", told)
	}
}

// TestUnmatchedTokensAreBounded: keys with ever new first tokens are all counted, but only a bounded number of tokens are listed.
func TestUnmatchedTokensAreBounded(t *testing.T) {
	const tokens, most = 70, 64
	log := rig.NewLog()
	for i := range tokens {
		log.Set(fmt.Sprintf("foreign%d.key", i), "x")
	}
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.CaughtUp(t, log)
	tb.Close(t)
	got := tb.Fold.Status().Unmatched
	if len(got) != most+1 || got[""] != tokens-most {
		t.Errorf("%d tokens listed, and %d keys of others; want %d and %d", len(got)-1, got[""], most, tokens-most)
	}
}

// TestDigestDependsOnRevisions: the same values at other revisions give another digest.
func TestDigestDependsOnRevisions(t *testing.T) {
	digest := func(writes int) runtime.Digest {
		log := rig.NewLog()
		for range writes {
			rig.SetRoute(t, log, rig.Route("t", "a", "n"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		tb.CaughtUp(t, log)
		snap, err := tb.Fold.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		d, err := snap.Digest(testkit.Context(t))
		if err != nil {
			t.Error(err)
		}
		if err := snap.Close(); err != nil {
			t.Error(err)
		}
		tb.Close(t)
		return d
	}
	if once, twice := digest(1), digest(2); once == twice || once != digest(1) {
		t.Error("digests are equal for revisions 1 and 2, or differ for the same revision")
	}
}

// TestRejectedEventMayAskForStatus: no lock is held while a user's event runs.
func TestRejectedEventMayAskForStatus(t *testing.T) {
	log := rig.NewLog()
	var tb atomic.Pointer[rig.Tables]
	told := make(chan runtime.Status, 1)
	tb.Store(rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{
		Rejected: func(*runtime.Rejection) { told <- tb.Load().Fold.Status() },
	}}}))
	log.Set("route.t.a", "\xff")
	select {
	case <-told:
	case <-testkit.Context(t).Done():
		t.Fatal("the event could not ask for the fold's status")
	}
}
