package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

type edgeProcess = foldtest.Process[routesv1fold.EdgeTables]

// withTwoProcesses runs test in a bubble, with two nodes of one bucket.
func withTwoProcesses(t *testing.T, test func(t *testing.T, a, b *edgeProcess)) {
	synctest.Test(t, func(t *testing.T) {
		fleet := foldtest.Shared()
		test(t, foldtest.Start(t, routesv1fold.Edge, fleet), foldtest.Start(t, routesv1fold.Edge, fleet))
	})
}

func noWork(context.Context) error { return nil }

// lockHolder is a call of Lock whose work runs until finish is called, even if its context ends.
type lockHolder struct {
	ctx    context.Context
	finish func(work error) error
}

func holdLock(ctx context.Context, t *testing.T, p *edgeProcess) lockHolder {
	t.Helper()
	held, results, returned := make(chan context.Context), make(chan error), make(chan error, 1)
	go func() {
		returned <- p.Lock(ctx, "job", ttl, func(ctx context.Context) error {
			held <- ctx
			return <-results
		})
	}()
	t.Cleanup(func() { close(results) })
	select {
	case ctx = <-held:
	case err := <-returned:
		t.Fatalf("Lock returned %v, want it to call its function", err)
	}
	return lockHolder{ctx, func(work error) error {
		results <- work
		return <-returned
	}}
}

func wantLockError(t *testing.T, what string, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("%s: got %v, want %v", what, err, target)
		}
	}
}

func TestLockRunsAFailingJobOnceAndReleases(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		failure, calls := errors.New("the job has failed"), 0
		err := a.Lock(t.Context(), "job", ttl, func(context.Context) error {
			calls++
			return failure
		})
		if err != failure || calls != 1 {
			t.Errorf("got %v after %d calls, want the job's own error after 1", err, calls)
		}
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))

		func() {
			defer func() { _ = recover() }()
			_ = a.Lock(t.Context(), "job", ttl, func(context.Context) error { panic("in the job") })
		}()
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))
		testkit.Must(t, a.TryLock(t.Context(), "job", ttl, noWork))
	})
}

// The job reads and writes without a condition, so only the lock and its sync keep the count right.
func TestHoldersOfALockSeeEachOthersWrites(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		const callers = 40
		key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
		var all sync.WaitGroup
		for i := range callers {
			p := []*edgeProcess{a, b}[i%2]
			count := func(ctx context.Context) error {
				old, _, err := p.Tables.Route.Get(ctx, key)
				if err != nil {
					return err
				}
				time.Sleep(time.Duration(i) * ttl / 10)
				next := &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain, Origin: old.GetOrigin() + "x"}
				_, err = p.Tables.Route.Put(ctx, next)
				return err
			}
			all.Go(func() { wantLockError(t, "Lock", p.Lock(t.Context(), "job", ttl, count), nil) })
		}
		all.Wait()

		testkit.Must(t, a.Sync(t.Context()))
		if row, _, err := a.Tables.Route.Get(t.Context(), key); len(row.GetOrigin()) != callers {
			t.Errorf("counted %d, %v; want %d", len(row.GetOrigin()), err, callers)
		}
	})
}

func TestTryLockTakesOnlyADeadHoldersLock(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		holdLock(t.Context(), t, a)
		time.Sleep(10 * ttl)
		wantLockError(t, "on the holder's node", a.TryLock(t.Context(), "job", ttl, noWork), fold.ErrTaken)
		wantLockError(t, "with a shorter TTL", b.TryLock(t.Context(), "job", time.Second, noWork), fold.ErrTaken)
		testkit.Must(t, b.TryLock(t.Context(), "another job", ttl, noWork))

		a.Crash()
		time.Sleep(ttl / 2)
		wantLockError(t, "before the TTL has passed", b.TryLock(t.Context(), "job", time.Second, noWork), fold.ErrTaken)
		time.Sleep(ttl / 2)
		testkit.Must(t, a.Restart().TryLock(t.Context(), "job", time.Minute, noWork))
	})
}

// lockWithin calls Lock with a deadline, and reports whether it got the lock.
func lockWithin(t *testing.T, p *edgeProcess, limit time.Duration) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	err := p.Lock(ctx, "job", ttl, noWork)
	if err != nil {
		wantLockError(t, "Lock", err, context.DeadlineExceeded)
	}
	return err == nil
}

func TestShortCallsTakeOnlyADeadHoldersLock(t *testing.T) {
	for _, pause := range []time.Duration{0, ttl / 2} {
		withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
			holdLock(t.Context(), t, a)
			for began := time.Now(); time.Since(began) < 3*ttl; time.Sleep(pause) {
				if lockWithin(t, b, ttl/20) {
					t.Fatal("a call has taken the lock of a live process")
				}
			}

			lastAlive := time.Now()
			a.Crash() // it may wait for the holder's function
			died := time.Now()
			for !lockWithin(t, b, ttl/20) && time.Since(died) < 3*ttl {
				time.Sleep(pause)
			}
			least, most := ttl*7/10, ttl+ttl/10+pause // heartbeats are up to 0.3 TTLs apart
			if took := time.Since(lastAlive); took < least {
				t.Errorf("the lock was free %v after its holder's crash began, want %v at least", took, least)
			}
			if took := time.Since(died); took > most {
				t.Errorf("the lock was free %v after its holder's death, want %v at most", took, most)
			}
		})
	}
}

func TestLockOfALongDeadHolderTakesAThirdOfItsTTL(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		holdLock(t.Context(), t, a)
		a.Crash()
		time.Sleep(ttl)
		began := time.Now()
		testkit.Must(t, b.Lock(t.Context(), "job", ttl, noWork))
		if took := time.Since(began); took < ttl/3 || took > ttl/2 {
			t.Errorf("Lock took %v, want %v to %v", took, ttl/3, ttl/2)
		}
	})
}

func TestCutOffHolderLosesItsLockFirst(t *testing.T) {
	for _, result := range []error{nil, errors.New("the job has failed")} {
		withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
			first := holdLock(t.Context(), t, a)
			a.CutOff()
			second := holdLock(t.Context(), t, b)
			wantLockError(t, "the cause of the old holder's context", context.Cause(first.ctx), fold.ErrLockLost)

			a.Reconnect()
			err := first.finish(result)
			wantLockError(t, "the old holder", err, fold.ErrLockLost)
			if result != nil {
				wantLockError(t, "the old holder", err, result)
			}
			time.Sleep(3 * ttl)
			testkit.Must(t, second.finish(second.ctx.Err()))
		})
	}
}

func TestLockWaitsThroughAnOutageAndTryLockDoesNot(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, _ *edgeProcess) {
		a.CutOff()
		if err := a.TryLock(t.Context(), "job", ttl, noWork); err == nil || errors.Is(err, fold.ErrTaken) {
			t.Errorf("TryLock returned %v, want the error of the outage", err)
		}
		time.AfterFunc(10*ttl, a.Reconnect)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		testkit.Must(t, a.Lock(ctx, "job", ttl, noWork))
	})
}

func TestLockIsHeldUntilACanceledJobReturns(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		ctx, cancel := context.WithCancel(t.Context())
		h := holdLock(ctx, t, a)
		cancel()
		for _, p := range []*edgeProcess{a, b} {
			waiting, cancel := context.WithTimeout(t.Context(), 5*ttl)
			wantLockError(t, "a waiter", p.Lock(waiting, "job", ttl, noWork), context.DeadlineExceeded)
			cancel()
		}
		if err := h.finish(h.ctx.Err()); err != context.Canceled {
			t.Errorf("got %v, want the job's context.Canceled", err)
		}
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))
	})
}

func TestCloseEndsHoldersAndWaiters(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		var all sync.WaitGroup
		for range 2 {
			all.Go(func() {
				err := a.Lock(t.Context(), "job", ttl, func(ctx context.Context) error {
					<-ctx.Done()
					return ctx.Err()
				})
				wantLockError(t, "Lock", err, fold.ErrStopped)
			})
		}
		synctest.Wait()
		testkit.Must(t, a.Close())
		all.Wait()
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))
		wantLockError(t, "after Close", a.Lock(t.Context(), "job", ttl, noWork), fold.ErrStopped)
	})
}

func TestBusyNodeLetsAnotherHaveTheLock(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		var served atomic.Bool
		var busy sync.WaitGroup
		for range 3 {
			busy.Go(func() {
				for !served.Load() {
					wantLockError(t, "the busy node", a.Lock(t.Context(), "job", ttl, func(context.Context) error {
						time.Sleep(7 * time.Millisecond)
						return nil
					}), nil)
				}
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantLockError(t, "the other node", b.Lock(ctx, "job", ttl, noWork), nil)
		served.Store(true)
		busy.Wait()
	})
}

func TestLockCoversAllScopes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := foldtest.Shared()
		start := func(tenant string) *edgeProcess {
			return foldtest.Start(t, routesv1fold.Edge, fleet, fold.Scope(routesv1fold.RouteByTenant(tenant).String()))
		}
		a, b := start("acme"), start("bolt")
		h := holdLock(t.Context(), t, a)
		testkit.Value(a.Tables.Route.Put(h.ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example"}))
		wantLockError(t, "under another scope", b.TryLock(t.Context(), "job", ttl, noWork), fold.ErrTaken)
		testkit.Must(t, h.finish(nil))
		testkit.Must(t, b.TryLock(t.Context(), "job", ttl, noWork))
	})
}

func TestLockRefusesMistakes(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, _ *edgeProcess) {
		ctx := t.Context()
		again := func(ctx context.Context) error { return a.Lock(ctx, "job", ttl, noWork) }
		for want, err := range map[string]error{
			"the name has 0 bytes":    a.Lock(ctx, "", ttl, noWork),
			"want whole seconds":      a.TryLock(ctx, "job", 1500*time.Millisecond, noWork),
			"the function is nil":     a.Lock(ctx, "job", ttl, nil),
			"holds this lock already": a.Lock(ctx, "job", ttl, again),
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		testkit.Must(t, a.Lock(ctx, "another job", ttl, again))
	})
}

func TestLocksLeaveNoStatusAndNoGoroutines(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *edgeProcess) {
		const names = 500
		before := goruntime.NumGoroutine()
		var all sync.WaitGroup
		for i := range 2 * names {
			all.Go(func() {
				p := []*edgeProcess{a, b}[i%2]
				wantLockError(t, "Lock", p.Lock(t.Context(), fmt.Sprint("job/", i/2), ttl, func(context.Context) error {
					time.Sleep(time.Second)
					return nil
				}), nil)
			})
		}
		synctest.Wait()
		if s := a.Status(); len(s.Elections) != 0 {
			t.Errorf("the status has %d elections, want none", len(s.Elections))
		}
		all.Wait()

		time.Sleep(ttl)
		if side := b.Status().Side; len(side) != 0 {
			t.Errorf("the status has the failures %v, want none", side)
		}
		// Other tests may have goroutines that come and go.
		if added := goruntime.NumGoroutine() - before; added >= names/2 {
			t.Errorf("%d names have left %d goroutines", names, added)
		}
	})
}
