package runtime_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestTheCallersOfMutateLoseNoRaceToEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 64
		log := rig.NewLog()
		w := ft.NewRouteWriter(log, runtime.WithMutateAttempts(1))
		increment := func(v *foldtestv1.Route, _ bool) (*foldtestv1.Route, error) {
			time.Sleep(time.Millisecond)
			v.Port++
			return v, nil
		}
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() {
				if _, err := w.Mutate(t.Context(), rig.RouteKey("t", "n"), increment); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got := entry(t, log, "route.t.n").Version.Seq(); got != callers {
			t.Errorf("the row is at revision %d, want %d", got, callers)
		}
	})
}

const turnTrip = 100 * time.Millisecond

// distantRow is a counter in a bucket whose requests take turnTrip. It is for a synctest bubble.
type distantRow struct {
	*kvtest.Log
	updates atomic.Int32
	// stored, if set, runs after the first update is stored, and gives its error.
	stored func() error
}

func (r *distantRow) Entry(ctx context.Context, key string) (kv.Entry, error) {
	time.Sleep(turnTrip / 2)
	defer time.Sleep(turnTrip / 2)
	return r.Log.Entry(ctx, key)
}

func (r *distantRow) Update(
	ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions,
) (kv.Version, error) {
	time.Sleep(turnTrip / 2)
	version, err := r.Log.Update(ctx, key, value, at, o)
	if r.updates.Add(1) == 1 && r.stored != nil {
		err = r.stored()
	}
	time.Sleep(turnTrip / 2)
	if ctx.Err() != nil {
		err = kv.ErrOutcomeUnknown
	}
	return version, err
}

// process returns a function that calls Mutate on the counter. Its calls take turns with each other only.
func process(b kv.Bucket, attempts int) func(time.Duration, func(*foldtestv1.Route) error) error {
	w := ft.NewRouteWriter(b, runtime.WithMutateAttempts(attempts))
	return func(timeout time.Duration, f func(*foldtestv1.Route) error) error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		_, err := w.Mutate(ctx, rig.RouteKey("t", "n"), func(v *foldtestv1.Route, _ bool) (*foldtestv1.Route, error) {
			return v, f(v)
		})
		return err
	}
}

func nextPort(v *foldtestv1.Route) error { v.Port++; return nil }

// withDistantRow runs a test on a counter that is at 1.
func withDistantRow(t *testing.T, test func(*testing.T, *distantRow)) {
	synctest.Test(t, func(t *testing.T) {
		r := &distantRow{Log: rig.NewLog()}
		if err := process(r.Log, 1)(time.Minute, nextPort); err != nil {
			t.Fatal(err)
		}
		test(t, r)
	})
}

func TestMutateKeepsItsRateOnABusyRow(t *testing.T) {
	const trips, want = 200, 160
	for _, every := range []time.Duration{turnTrip * 5 / 4, turnTrip / 3} {
		for _, timeout := range []time.Duration{6 * turnTrip, 30 * turnTrip} {
			withDistantRow(t, func(t *testing.T, r *distantRow) {
				mutate := process(r, 1)
				var wg sync.WaitGroup
				var stored atomic.Int32
				for range trips * turnTrip / every {
					wg.Go(func() {
						if err := mutate(timeout, nextPort); err == nil {
							stored.Add(1)
						} else if !errors.Is(err, runtime.ErrNotWritten) {
							t.Errorf("every %v, timeout %v: got %v, want ErrNotWritten", every, timeout, err)
						}
					})
					time.Sleep(every)
				}
				wg.Wait()
				if got, sent := stored.Load(), r.updates.Load(); got < want || got != sent {
					t.Errorf("every %v, timeout %v: %d of %d writes succeed, want all, and at least %d",
						every, timeout, got, sent, want)
				}
			})
		}
	}
}

func TestMutateWithoutRivalsUsesAllOfItsTime(t *testing.T) {
	withDistantRow(t, func(t *testing.T, r *distantRow) {
		if err := process(r, 1)(2*turnTrip+1, nextPort); err != nil {
			t.Errorf("got %v, want a stored write", err)
		}
	})
}

func TestMutateWithASlowFunctionRefusesOnlyTheCallersThatLackTime(t *testing.T) {
	const callers, takes, timeout, want = 12, 500 * time.Millisecond, 4800 * time.Millisecond, 9
	withDistantRow(t, func(t *testing.T, r *distantRow) {
		mutate := process(r.Log, 1)
		slow := func(v *foldtestv1.Route) error {
			time.Sleep(takes) // virtual time
			return nextPort(v)
		}
		var wg sync.WaitGroup
		var stored atomic.Int32
		for range callers {
			wg.Go(func() {
				if err := mutate(timeout, slow); err == nil {
					stored.Add(1)
				} else if !errors.Is(err, runtime.ErrNotWritten) {
					t.Errorf("got %v, want ErrNotWritten", err)
				}
			})
		}
		wg.Wait()
		if got := stored.Load(); got != want {
			t.Errorf("%d calls of %v each are stored within %v, want %d", got, takes, timeout, want)
		}
	})
}

func TestMutateRefusesNoCallerBecauseOfOneStalledWrite(t *testing.T) {
	withDistantRow(t, func(t *testing.T, r *distantRow) {
		r.stored = func() error {
			time.Sleep(17 * turnTrip) // virtual time
			return nil
		}
		mutate := process(r, 1)
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				if err := mutate(30*turnTrip, nextPort); err != nil {
					t.Errorf("got %v, want a stored write", err)
				}
			})
		}
		wg.Wait()
	})
}

func TestMutateAfterAnotherCallersTurn(t *testing.T) {
	for name, c := range map[string]struct {
		overwritten, declines bool
		first                 error
		port, updates         int
	}{
		"stored":                    {port: 2, updates: 2},
		"unknown outcome":           {first: kv.ErrOutcomeUnknown, port: 2, updates: 2},
		"overwritten":               {overwritten: true, port: 3, updates: 3},
		"overwritten, and declined": {overwritten: true, declines: true, port: 3, updates: 2},
	} {
		withDistantRow(t, func(t *testing.T, r *distantRow) {
			r.stored = func() error {
				if c.overwritten {
					return process(r.Log, 1)(time.Minute, nextPort)
				}
				return c.first
			}
			mutate, port := process(r, 1), 0
			go mutate(time.Minute, nextPort)
			time.Sleep(turnTrip / 4)
			err := mutate(time.Minute, func(v *foldtestv1.Route) error {
				if port = int(v.Port); port == 2 && c.declines {
					return errors.New("declined")
				}
				return nil
			})
			if updates := int(r.updates.Load()); err != nil || port != c.port || updates != c.updates {
				t.Errorf("%s: got port %d and %d updates (%v), want %d and %d",
					name, port, updates, err, c.port, c.updates)
			}
		})
	}
}

func TestMutateConfirmsDeclinesSideBySide(t *testing.T) {
	withDistantRow(t, func(t *testing.T, r *distantRow) {
		mutate, taken := process(r, 1), errors.New("taken")
		var wg sync.WaitGroup
		for range 32 {
			wg.Go(func() {
				err := mutate(10*turnTrip, func(v *foldtestv1.Route) error {
					if v.Port > 1 {
						return taken
					}
					return nextPort(v)
				})
				if err != nil && !errors.Is(err, taken) {
					t.Errorf("got %v, want nil or %v", err, taken)
				}
			})
		}
		wg.Wait()
	})
}

func TestMutateLeavesGapsForAnotherProcess(t *testing.T) {
	withDistantRow(t, func(t *testing.T, r *distantRow) {
		busy := process(r, 16)
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 64 {
			wg.Go(func() { _ = busy(time.Minute, nextPort) })
		}
		time.Sleep(turnTrip * 5 / 2)
		for range 12 { // one attempt every three round trips
			if process(r, 1)(time.Minute, nextPort) == nil {
				return
			}
			time.Sleep(turnTrip)
		}
		t.Error("another process has lost 12 races, want it to win one")
	})
}
