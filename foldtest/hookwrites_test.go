package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	lb "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
)

// The sleeps in this file are in synctest bubbles.

type lbDB = fold.DB[lb.EdgeTables]

// checkRoutes rejects the routes whose backend is "bad". It takes a moment, so a write that does not wait is ahead.
func checkRoutes() fold.Option {
	return fold.Follow(func(_ context.Context, c fold.Changes) error {
		time.Sleep(10 * time.Millisecond)
		for _, e := range fold.Events(c, lb.RouteDesc) {
			if e.New.GetBackend() == "bad" {
				return fold.Reject(e, errors.New("bad backend"))
			}
		}
		return nil
	}, lb.RouteDesc)
}

func onBackends(f func(context.Context) error) fold.Option {
	return fold.Follow(func(ctx context.Context, _ fold.Changes) error { return f(ctx) }, lb.BackendDesc)
}

func putBackend(ctx context.Context, db *lbDB) error {
	_, err := db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web"})
	return err
}

func putBadRoute(ctx context.Context, db *lbDB) error {
	_, err := db.Tables.Route.Put(ctx, &lbv1.Route{Host: "a", Backend: "bad"})
	return err
}

// wantOrdinaryWrites checks that each way to write waits for a node with checkRoutes.
func wantOrdinaryWrites(ctx context.Context, t *testing.T, db *lbDB) {
	t.Helper()
	routes := db.Tables.Route
	want := func(write, backend string, err error) {
		t.Helper()
		got, _, readErr := routes.Get(ctx, lb.RouteKey{Host: "a"})
		if err := errors.Join(err, readErr); err != nil || got.GetBackend() != backend {
			t.Errorf("after %s the backend is %q, want %q; error: %v", write, got.GetBackend(), backend, err)
		}
	}
	_, err := routes.Put(ctx, &lbv1.Route{Host: "a", Backend: "put"})
	want("Put", "put", err)
	want("Delete", "", routes.Delete(ctx, lb.RouteKey{Host: "a"}))
	batch := db.NewBatch()
	routes.PutIn(batch, &lbv1.Route{Host: "a", Backend: "batch"})
	want("Commit", "batch", batch.Commit(ctx))
	plan := testkit.Value(routes.Plan(ctx, []*lbv1.Route{{Host: "a", Backend: "plan"}}))
	_, err = plan.Apply(ctx)
	want("Apply", "plan", err)
	_, err = routes.Revert(ctx, lb.RouteAll(), fold.RevertOptions{ToRevision: fold.Seq(batch.Revision().Seq())})
	want("Revert", "batch", err)
	if err := putBadRoute(ctx, db); !errors.As(err, new(*fold.Rejection)) {
		t.Errorf("the Put of a bad row returns %v", err)
	}
}

func TestAWriteWithTheContextOfAFinishedCallIsOrdinary(t *testing.T) {
	for _, form := range []string{"Follow", "Hooks", "stored rows"} {
		t.Run(form, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var given context.Context
				keep := onBackends(func(ctx context.Context) error { given = ctx; return nil })
				if form == "Hooks" {
					keep = fold.Hooks(lb.BackendDesc, nil, func(ctx context.Context, _ []lb.BackendEvent) error {
						given = ctx
						return nil
					})
				}
				opts := []fold.Option{foldtest.Shared(), foldtest.Disk(), checkRoutes(), keep}
				db := foldtest.Open(t, lb.Edge, opts...)
				testkit.Must(t, putBackend(t.Context(), db))
				if form == "stored rows" {
					testkit.Must(t, db.Close())
					db = foldtest.Open(t, lb.Edge, opts...)
					testkit.Must(t, db.Sync(t.Context()))
				}
				wantOrdinaryWrites(given, t, db)
			})
		})
	}
}

func TestAGoroutineOfAnEarlierCallWaitsForALaterCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var db *lbDB
		var first context.Context
		written := make(chan error, 1)
		earlier := onBackends(func(ctx context.Context) error { first = ctx; return nil })
		later := onBackends(func(context.Context) error { // in the same commit
			go func() { written <- putBadRoute(first, db) }()
			time.Sleep(2 * time.Second)
			return nil
		})
		db = foldtest.Open(t, lb.Edge, checkRoutes(), earlier, later)
		testkit.Must(t, putBackend(t.Context(), db))
		if err := testkit.Receive(t, "the Put returns", written); !errors.As(err, new(*fold.Rejection)) {
			t.Errorf("the Put of a bad row returns %v", err)
		}
	})
}

func TestAHookDoesNotWaitForItsOwnNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var db *lbDB
		db = foldtest.Open(t, lb.Edge, onBackends(func(ctx context.Context) error { return putBadRoute(ctx, db) }))
		began := time.Now()
		if err := putBackend(t.Context(), db); err != nil || time.Since(began) > 100*time.Millisecond {
			t.Errorf("Put returns %v after %v", err, time.Since(began))
		}
	})
}

func TestAHookWritesThroughAnotherDBAsAnyCallerDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := foldtest.Open(t, lb.Edge, checkRoutes())
		db := foldtest.Open(t, lb.Edge, onBackends(func(ctx context.Context) error {
			wantOrdinaryWrites(ctx, t, other)
			return nil
		}))
		testkit.Must(t, putBackend(t.Context(), db))
	})
}

func TestHooksThatWriteThroughEachOthersDBDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dbs [3]*lbDB
		for i := range dbs {
			dbs[i] = foldtest.Open(t, lb.Edge, onBackends(func(ctx context.Context) error {
				time.Sleep(time.Millisecond) // until all hooks run
				return putBadRoute(ctx, dbs[(i+1)%len(dbs)])
			}))
		}
		began := time.Now()
		var all sync.WaitGroup
		for _, db := range dbs {
			all.Go(func() {
				if err := putBackend(t.Context(), db); err != nil || time.Since(began) > 100*time.Millisecond {
					t.Errorf("Put returns %v after %v", err, time.Since(began))
				}
			})
		}
		all.Wait()
	})
}

// bubbleLock is a mutex that lets the clock of synctest run.
type bubbleLock chan struct{}

func (l bubbleLock) hold(f func() error) error {
	l <- struct{}{}
	defer func() { <-l }()
	return f()
}

func (l bubbleLock) pass(context.Context) error { return l.hold(func() error { return nil }) }

func TestHooksOfTwoDBsMayShareALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := make(bubbleLock, 1)
		other := foldtest.Open(t, lb.Edge, onBackends(lock.pass))
		db := foldtest.Open(t, lb.Edge, onBackends(func(ctx context.Context) error {
			return lock.hold(func() error { return errors.Join(putBackend(ctx, other), putBackend(ctx, other)) })
		}))
		began := time.Now()
		if err := putBackend(t.Context(), db); err != nil || time.Since(began) > 1100*time.Millisecond {
			t.Errorf("Put returns %v after %v", err, time.Since(began))
		}
	})
}

func TestAWriteUnderTheLockOfAHookNamesThatCause(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{time.Hour: 10 * time.Second, time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var logged testkit.Log
			log := func(c *fold.Config) { c.Logger = slog.New(slog.NewTextHandler(&logged, nil)) }
			lock := make(bubbleLock, 1)
			db := foldtest.Open(t, lb.Edge, onBackends(lock.pass), log)
			began := time.Now()
			err := lock.hold(func() error { return putBackend(testkit.Within(t, timeout), db) })
			if !errors.As(err, new(*fold.WrittenError)) || time.Since(began) != want {
				t.Errorf("Put returns %v after %v, want a WrittenError after %v", err, time.Since(began), want)
			}
			for _, text := range []string{fmt.Sprint(err), fold.Hint(err), logged.String()} {
				if !strings.Contains(text, "a lock") {
					t.Errorf("no word of the lock in %q", text)
				}
			}
			testkit.Must(t, putBackend(t.Context(), db))
		})
	}
}

func TestAWriteOutlastsASlowHookThatIsNotStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := onBackends(func(context.Context) error { time.Sleep(20 * time.Second); return nil })
		db := foldtest.Open(t, lb.Edge, slow, func(c *fold.Config) { c.StuckAfter = time.Minute })
		testkit.Must(t, putBackend(t.Context(), db))
	})
}
