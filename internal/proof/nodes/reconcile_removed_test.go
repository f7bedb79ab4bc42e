package nodes

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// successors are the ways in which a node can come to run Reconcile after a delete.
var successors = map[string]func(w *world){
	"a standby":           func(*world) {},
	"after a restart":     func(w *world) { w.Process = w.Restart() },
	"on a new store":      func(w *world) { w.Process = w.startNode() },
	"on a new one, twice": func(w *world) { w.Process = w.startNode().Restart() },
	"in memory":           func(w *world) { w.Process = w.startNode(fold.InMemory()) },
}

func TestTheFirstPassVisitsRecentDeletes(t *testing.T) {
	for name, succeed := range successors {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				for _, domain := range []string{"old", "recent", "back", "invalid"} {
					w.put(domain, 1)
				}
				pass(time.Minute)
				w.remove("old")
				pass(2 * time.Hour)
				for _, domain := range []string{"recent", "back", "invalid"} {
					w.remove(domain)
				}
				pass(23 * time.Hour)
				w.put("back", 2)
				w.log.Set("route.t.invalid", "\xff")
				pass(time.Minute)

				succeed(w)
				w.start(t.Context(), w.record)
				w.wantCalls("at first", "back=2 back=2 recent=0") // back is newer than that delete
				want(t, "the first pass is done", w.status().FirstPassDone, true)
				w.remove("invalid")
				w.wantCalls("after the delete of a rejected row", "invalid=0")
			})
		})
	}
}

func TestADeleteReachesANodeThatWasAwayForDays(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		pass(time.Minute)
		w.CutOff()
		w.remove("a")
		w.remove("never")
		pass(72 * time.Hour)
		w.Reconnect()
		pass(time.Minute)
		w.start(t.Context(), w.record)
		w.wantCalls("at first", "a=0")
	})
}

func TestADeleteThatFailsReachesTheNextReconcile(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.put("a", 1)
		w.start(t.Context(), func(context.Context, ft.RouteKey, *route) error { return errOutside })
		w.remove("a")
		pass(time.Hour)
		w.Process = w.Restart()
		w.start(t.Context(), w.record)
		w.wantCalls("at first", "a=0")
	})
}

func TestTheFirstPassVisitsARowThatExpiredWithoutAMarker(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.SetLimits(kvtest.Limits{AllowTTL: true})
		w.Process = w.Restart()
		row := &foldtestv1.Session{Region: "r", Id: 1}
		testkit.Value(w.With(fold.WithTTL(time.Minute)).Session.Put(t.Context(), row))
		w.log.AgeOut(runtime.KeyString(ft.SessionKey{Region: "r", ID: 1}), false)
		pass(5 * time.Minute)

		record := recordAny[ft.SessionKey, *foldtestv1.Session](&w.calls)
		go func() { _ = w.Tables.Session.Reconcile(t.Context(), record) }() // it ends with the test
		w.wantCalls("at first", "*foldtestv1.Session=false")
	})
}

func TestTheFirstPassVisitsADeleteOfAProjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		apply := func(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
			if r.Value.GetDelta() == 0 {
				return tx.Counter.Delete(tallyv1fold.CounterKey{Group: "g", Name: "n"})
			}
			return tx.Counter.Put(&tallyv1.Counter{Group: "g", Name: "n"})
		}
		p := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, apply)
		testkit.Must(t, p.Append(t.Context(), &tallyv1.Change{Delta: 1}))
		testkit.Must(t, p.Append(t.Context(), &tallyv1.Change{}))

		var calls lines
		record := recordAny[tallyv1fold.CounterKey, *tallyv1.Counter](&calls)
		go func() { _ = p.Tables.Counter.Reconcile(t.Context(), record) }() // it ends with the test
		want(t, "calls", calls.take(), "*tallyv1.Counter=false")
	})
}
