package follower

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// gatedHandler runs hooks that return once open is closed.
type gatedHandler struct {
	nopHandler
	open chan struct{}
}

func (h gatedHandler) RunHooks(ctx context.Context, _ []*Batch) error {
	select {
	case <-h.open:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (gatedHandler) BeginCommit(_ []*Batch, ops []store.Op) ([]store.Op, error) { return ops, nil }
func (gatedHandler) EndCommit(error)                                            {}
func (gatedHandler) Publish([]*Batch)                                           {}

type queuedStore struct {
	store.Store
	capability.Holder
}

func withTurns(s store.Store, q *catchup.Queue) store.Store {
	queued := &queuedStore{Store: s}
	capability.Of(queued).Turns = func() *catchup.Queue { return q }
	return queued
}

func farAhead() *kvtest.Log {
	l := kvtest.NewLog(kvtest.Options{})
	for i := range catchup.MinBacklog {
		l.Set(fmt.Sprint("k.", i), "v")
	}
	return l
}

func opened() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// startInTurn starts a follower, and returns when it can do no more.
func startInTurn(t *testing.T, q *catchup.Queue, w kv.Watcher, hooks chan struct{}) *Follower {
	return resumeInTurn(t, q, w, hooks, kv.Cursor{})
}

// resumeInTurn is startInTurn for a store at a cursor.
func resumeInTurn(t *testing.T, q *catchup.Queue, w kv.Watcher, hooks chan struct{}, at kv.Cursor) *Follower {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err == nil && !at.IsNone() {
		err = s.Apply(t.Context(), new(store.Batch), at)
	}
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	f := New(Config{
		Watcher: w, Scope: kv.AllKeys(), Store: withTurns(s, q), Handler: gatedHandler{open: hooks}, Logger: log,
		Limits:   machine.Config{MaxUpdates: 200, MaxBytes: 1 << 20, BulkUpdates: 1 << 20, BulkBytes: 1 << 20, MaxFailures: 1},
		Watchdog: NewWatchdog(time.Hour, log), ShutdownTimeout: time.Minute, Fatal: func(error) bool { return true },
	})
	go func() { _, _ = f.Run() }()
	t.Cleanup(func() {
		f.Shutdown()
		<-f.Done()
		_ = s.Close()
	})
	synctest.Wait()
	return f
}

func TestFoldsCatchUpInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l, hooks := new(catchup.Queue), farAhead(), make(chan struct{})
		startInTurn(t, q, l, hooks)
		if !startInTurn(t, q, l, opened()).Status().Hydrated {
			t.Fatal("one blocked hook holds up another fold")
		}
		startInTurn(t, q, l, hooks)
		leaving, waiting := startInTurn(t, q, l, opened()), startInTurn(t, q, l, opened())
		if waiting.Status().Hydrated || l.OpenWatches() != 3 {
			t.Fatalf("no wait, or with a watch: %d are open", l.OpenWatches())
		}
		began := time.Now()
		leaving.Shutdown()
		<-leaving.Done()
		last := l.Set("later", "v")
		close(hooks)
		if err := waiting.WaitHydrated(t.Context()); err != nil || waiting.Status().Cursor.Revision() != last || time.Since(began) != 0 {
			t.Errorf("at %v after %v: %v", waiting.Status().Cursor, time.Since(began), err)
		}
	})
}

func TestBlockedHooksLoseTheirTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l, began := new(catchup.Queue), farAhead(), time.Now()
		for range 5 {
			startInTurn(t, q, l, nil)
		}
		if err := startInTurn(t, q, l, opened()).WaitHydrated(t.Context()); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// Each fold receives 16 MiB, in batches of 1 MiB whose hooks take a quarter of a second.
func TestReceivingKeepsATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l, hooks := new(catchup.Queue), kvtest.NewLog(kvtest.Options{}), make(chan struct{})
		for i := range catchup.MinBacklog {
			l.Set(fmt.Sprint("k.", i), strings.Repeat("v", 32<<10))
		}
		first := startInTurn(t, q, l, hooks)
		startInTurn(t, q, l, hooks)
		waiting := startInTurn(t, q, l, opened())
		for range 12 {
			hooks <- struct{}{}
			hooks <- struct{}{}
			time.Sleep(time.Second / 4) // virtual
		}
		if first.Status().Hydrated || waiting.Status().Hydrated {
			t.Errorf("after 3 s, the first fold is at %v and the waiting one at %v", first.Status().Cursor, waiting.Status().Cursor)
		}
	})
}

// silent is a watcher whose server does not answer.
type silent struct{ kv.Watcher }

func (silent) Open(ctx context.Context, _ kv.OpenRequest) (kv.Watch, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestDeadServerTakesNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l := new(catchup.Queue), farAhead()
		for range 3 {
			startInTurn(t, q, silent{l}, opened())
		}
		if !startInTurn(t, q, l, opened()).Status().Hydrated {
			t.Error("held up")
		}
	})
}

// failsOnce is a watcher whose server is down at first.
type failsOnce struct {
	kv.Watcher
	failed bool
}

func (w *failsOnce) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if !w.failed {
		w.failed = true
		return nil, errors.New("no servers")
	}
	return w.Watcher.Open(ctx, req)
}

func TestWaitingFoldReportsNoEarlierOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := new(catchup.Queue)
		busy := []*catchup.Turn{q.Join(catchup.MinBacklog), q.Join(catchup.MinBacklog)}
		f := startInTurn(t, q, &failsOnce{Watcher: farAhead()}, opened())
		for range 10 {
			for _, turn := range busy {
				turn.Received(1, 1<<30)
			}
			time.Sleep(time.Second) // virtual
		}
		if s := f.Status(); s.Phase != machine.PhaseOpening || s.WatchErr != nil || s.Head != catchup.MinBacklog || s.BehindSince.IsZero() {
			t.Errorf("phase %v, error %v, head %d, behind since %v", s.Phase, s.WatchErr, s.Head, s.BehindSince)
		}
	})
}

func TestAFoldThatWaitsForOthersIsStillStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l := new(catchup.Queue), farAhead()
		l.Set("more", "v")
		busy := []*catchup.Turn{q.Join(catchup.MinBacklog), q.Join(catchup.MinBacklog)}
		f := resumeInTurn(t, q, l, opened(), kv.CursorAt(1))
		for range 2 * start.BusyPatience / time.Second {
			for _, turn := range busy {
				turn.Received(1, 1<<30)
			}
			time.Sleep(time.Second) // virtual
		}
		if s := f.Status(); s.Hydrated || !s.Starting {
			t.Errorf("hydrated: %v, starting: %v; want a fold that is not ready with stale rows",
				s.Hydrated, s.Starting)
		}
	})
}

func TestRunningFoldsAndExpiringCursorsDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, l := new(catchup.Queue), kvtest.NewLog(kvtest.Options{})
		l.Set("first", "v")
		f := startInTurn(t, q, l, opened())
		q.Join(catchup.MinBacklog)
		q.Join(catchup.MinBacklog)
		began := time.Now()
		l.LoseWatches()
		var last uint64
		for i := range catchup.MinBacklog {
			last = l.Set(fmt.Sprint("k.", i), "v")
		}
		if err := f.WaitSettled(t.Context(), last); err != nil || time.Since(began) >= time.Second {
			t.Errorf("a lost watch is back after %v: %v", time.Since(began), err)
		}
		l.SetLimits(kvtest.Limits{MaxAge: time.Hour})
		w, turn, err := New(Config{Watcher: l}).openInTurn(q, kv.OpenRequest{Scope: kv.AllKeys(), After: kv.CursorAt(1)}, true)
		if err != nil || turn != nil {
			t.Fatalf("turn %v: %v", turn, err)
		}
		CloseWatch(t.Context(), w)
	})
}

func TestIdleFollowerKeepsNoLargeBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startInTurn(t, nil, farAhead(), opened())
		f.Shutdown()
		<-f.Done()
		for _, b := range f.pool.free {
			if isLarge(b) {
				t.Errorf("a batch has room for %d updates", cap(b.Updates))
			}
		}
	})
}
