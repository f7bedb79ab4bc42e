package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestEveryKeyAndThenEachChange(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.put("b", 1)
		w.start(t.Context(), w.record)
		w.wantCalls("at first", "a=1 b=1")
		w.put("a", 2)
		w.remove("b")
		w.put("c", 1)
		w.wantCalls("after changes", "a=2 b=0 c=1")
		w.put("a", 2)
		w.remove("b")
		w.log.Set("route.t.c", "\xff")
		w.log.Set("route.u.a", "\n\x01u\x12\x01a")
		w.wantCalls("after rewrites, a rejection and a row out of scope", "")
		w.log.Recreate()
		w.put("a", 3)
		pass(time.Minute)
		w.wantCalls("after an adoption", "a=3 c=0")
	}, fold.Scope("route.t."))
}

func TestRowsOnDiskAreNotActedOn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.put("b", 1)
		pass(time.Minute)
		w.CutOff()
		w.put("a", 2)
		w.remove("b")
		w.Process = w.Restart()
		w.start(t.Context(), w.record)
		pass(time.Minute)
		w.wantCalls("while cut off", "")
		want(t, "loading", w.status().Loading, true)
		w.Reconnect()
		pass(time.Minute)
		w.wantCalls("after catching up", "a=2 a=2 b=0") // a is visited again after the delete
	})
}

func recordAny[K any, V proto.Message](calls *lines) func(context.Context, K, V) error {
	return func(_ context.Context, key K, row V) error {
		_, err := fmt.Fprintf(calls, "%T=%t", row, row.ProtoReflect().IsValid())
		return err
	}
}

func TestRowsThatDropAndAFoldThatHalts(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.SetLimits(kvtest.Limits{AllowTTL: true})
		w.Process = w.Restart()
		ctx, done := t.Context(), make(chan error, 2)
		go func() {
			done <- w.Tables.Dropped.Reconcile(ctx, recordAny[ft.DroppedKey, *foldtestv1.Dropped](&w.calls))
		}()
		go func() {
			done <- w.Tables.Session.Reconcile(ctx, recordAny[ft.SessionKey, *foldtestv1.Session](&w.calls))
		}()
		for _, marker := range []bool{true, false} {
			_, err := w.Tables.Dropped.Put(ctx, &foldtestv1.Dropped{Id: 1})
			testkit.Must(t, err)
			_, err = w.With(fold.WithTTL(time.Minute)).Session.Put(ctx, &foldtestv1.Session{Region: "r", Id: 1})
			testkit.Must(t, err)
			w.wantCalls("at first", "*foldtestv1.Dropped=true *foldtestv1.Session=true")
			w.log.Set(runtime.KeyString(ft.DroppedKey{ID: 1}), "\xff")
			w.log.AgeOut(runtime.KeyString(ft.SessionKey{Region: "r", ID: 1}), marker)
			pass(5 * time.Minute)
			w.wantCalls("after a rejection and an expiry", "*foldtestv1.Dropped=false *foldtestv1.Session=false")
		}
		w.log.Set("halted.00", "\xff")
		pass(time.Minute)
		w.wantCalls("after a halt", "")
		testkit.Must(t, w.Close())
		want(t, "stopped", errors.Is(testkit.Receive(t, "Reconcile returns", done), runtime.ErrStopped), true)
	})
}

func TestAProjectedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, func(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
			return tx.Counter.Put(&tallyv1.Counter{Group: "g", Name: "n", Total: r.Value.GetDelta()})
		})
		var total atomic.Int64
		go func() {
			_ = p.Tables.Counter.Reconcile(t.Context(), func(_ context.Context, _ tallyv1fold.CounterKey, row *tallyv1.Counter) error {
				total.Store(row.GetTotal())
				return nil
			})
		}()
		for n := range int64(3) {
			testkit.Must(t, p.Append(t.Context(), &tallyv1.Change{Delta: n}))
			synctest.Wait()
			want(t, "the total", total.Load(), n)
		}
	})
}

func TestFailuresBackOffAndAreShown(t *testing.T) {
	for text, fail := range map[string]func() error{
		errOutside.Error():    func() error { return errOutside },
		"panic: broken":       func() error { panic("broken") },
		"ended its goroutine": func() error { goruntime.Goexit(); return nil },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.put("a", 1)
			w.start(t.Context(), func(_ context.Context, _ ft.RouteKey, row *route) error {
				if row.GetPort() == 1 {
					return fail()
				}
				return nil
			})
			pass(59 * time.Second)
			wantBetween(t, "attempts", w.status().FailingKeys[0].Attempts, 6, 7)
			want(t, "log lines", strings.Count(w.logged.take(), "reconcile failed"), 1)
			want(t, "alert", w.alerts(), true)
			w.wantPage("/", "<code>route.t.a</code>", text)
			w.wantPage("/statusz", `"reconcilers"`, "route.t.a", text)
			w.wantPage("/metrics", `fold_reconcile_failing_keys{bucket="test",fold="test",table="Route"} 1`)
			w.put("a", 2)
			want(t, "failing keys right after a correction", w.status().Failing, 0)
			want(t, "alert", w.alerts(), false)
		})
	}
}

func TestCallAgainAfter(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			if err := w.record(ctx, key, row); err != nil || row.GetPort() == 2 {
				return err
			}
			return fold.CallAgainAfter(time.Minute)
		})
		w.put("a", 1)
		pass(time.Minute - 1)
		w.wantCalls("before the time", "a=1")
		pass(1)
		w.wantCalls("at the time", "a=1")
		w.put("a", 2)
		pass(5 * time.Minute)
		w.wantCalls("after a change", "a=2")
		want(t, "failures", w.status().Failures, 0)
	})
}

func TestAfterFirstPass(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("slow", 1)
		results := make(chan error, 1)
		w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
			if key.Domain == "slow" {
				return cmp.Or(backoff.Sleep(ctx, time.Minute), errOutside)
			}
			return w.record(ctx, key, row)
		}, fold.AfterFirstPass(func(context.Context) error {
			fmt.Fprint(&w.calls, "cleanup")
			return <-results
		}))
		w.wantCalls("during the first pass", "")
		pass(time.Minute)
		w.wantCalls("after it", "cleanup")
		w.put("new", 1)
		w.wantCalls("during the cleanup", "new=1")
		w.CutOff()
		results <- errOutside
		pass(time.Minute)
		w.wantCalls("after it, while cut off", "new=1")
		want(t, "its error", w.status().AfterFirstPass.Error, errOutside.Error())
		w.Reconnect()
		results <- nil
		pass(5 * time.Minute)
		w.wantCalls("in the end", "cleanup")
		want(t, "its failure", w.status().AfterFirstPass, nil)
	})
}

func TestAHungCallOfAnEarlierTerm(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		term, end := context.WithCancel(t.Context())
		release := make(chan error, 1)
		done := w.start(term, func(context.Context, ft.RouteKey, *route) error { return <-release })
		end()
		w.put("b", 1)
		w.start(t.Context(), w.record, fold.Workers(1))
		pass(11 * time.Minute)
		w.wantCalls("while it hangs", "b=1")
		want(t, "returned", len(done), 0)
		want(t, "the busy key", w.status().BusyKey, "route.t.a")
		want(t, "alert", w.alerts(), true)
		release <- errOutside
		w.wantCalls("after it", "a=1")
		want(t, "the result", testkit.Receive(t, "Reconcile returns", done), context.Canceled)
		want(t, "failures", w.status().Failures, 0)
	})
}

func TestCloseWaitsForCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		done := w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, _ *route) error {
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond)
			row, _, err := w.Tables.Route.Get(t.Context(), key)
			return errors.Join(err, w.record(ctx, key, row))
		})
		testkit.Must(t, w.Close())
		w.wantCalls("before Close returned", "a=1")
		want(t, "stopped", errors.Is(testkit.Receive(t, "Reconcile returns", done), runtime.ErrStopped), true)
		want(t, "a later one is stopped", errors.Is(testkit.Receive(t, "Reconcile returns", w.start(t.Context(), w.record)), runtime.ErrStopped), true)
		want(t, "reconcilers", len(w.Status().Reconcilers), 0)
	})
}

func TestBadArguments(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		snap, err := w.Snapshot()
		testkit.Must(t, err)
		defer snap.Close()
		for text, err := range map[string]error{
			"is nil":               w.Tables.Route.Reconcile(ctx, nil),
			"Workers(0)":           w.Tables.Route.Reconcile(ctx, w.record, nil, fold.AfterFirstPass(nil), fold.Workers(0)),
			"RetryBackoff(1s, 0s)": w.Tables.Route.Reconcile(ctx, w.record, fold.RetryBackoff(time.Second, 0)),
			"snapshot":             w.At(snap).Route.Reconcile(ctx, w.record),
		} {
			if !strings.Contains(fmt.Sprint(err), text) {
				t.Errorf("got %v, want %q", err, text)
			}
		}
	})
}
