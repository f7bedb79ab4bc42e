package repairs

import (
	"testing"
	"testing/synctest"
	"time"

	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// acrossRestarts runs a test that can start one fold repeatedly, on each backend and in virtual time.
func acrossRestarts(t *testing.T, limits kvtest.Limits, f func(t *testing.T, log *kvtest.Log, live func(o runtime.RepairOptions, during func(tb *rig.Tables)))) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: limits})
			f(t, log, func(o runtime.RepairOptions, during func(tb *rig.Tables)) {
				t.Helper()
				tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{Fold: runtime.Options{Repair: o}})
				during(tb)
				tb.Close(t)
			})
		})
	})
}

// setRoutes writes one route of each domain.
func setRoutes(t *testing.T, log *kvtest.Log, node string, domains ...string) {
	t.Helper()
	for _, d := range domains {
		rig.SetRoute(t, log, rig.Route("t", d, node))
	}
}

// wantPendingAudit checks a fold's pending audit and its number of routes.
func wantPendingAudit(t *testing.T, tb *rig.Tables, pendingAudit string, rows uint64) {
	t.Helper()
	n, err := tb.Routes.Count(t.Context(), ft.RouteAll())
	if st := tb.Fold.Status(); err != nil || n != rows || st.Owed != pendingAudit || st.Error != "" {
		t.Errorf("%d rows (%v), status %+v; want %d rows, and pending audit %q", n, err, st, rows, pendingAudit)
	}
}

var evicting = kvtest.Limits{Evicts: true}

// TestAdoptionOutlivesAFailedOpen: the adoption of a log that evicts has left the fold without a cursor, and the watch after
// it does not open, or the fold ends before it does.
func TestAdoptionOutlivesAFailedOpen(t *testing.T) {
	adopts := runtime.RepairOptions{AdoptNewLog: true}
	for name, times := range map[string]int{"once": 1, "until the next start": 1000} {
		t.Run(name, func(t *testing.T) {
			acrossRestarts(t, evicting, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
				setRoutes(t, log, "1", "a", "b", "c", "d")
				live(runtime.RepairOptions{}, func(tb *rig.Tables) { tb.CaughtUp(t, log) })
				log.Recreate()
				setRoutes(t, log, "2", "a", "b", "c")
				log.EvictTo(2)
				log.Inject(kvtest.Fault{At: kvtest.PointOpen, Skip: 1, Times: times, Fail: true})
				live(adopts, func(tb *rig.Tables) { time.Sleep(time.Minute) })
				log.Inject()
				live(adopts, func(tb *rig.Tables) {
					time.Sleep(3 * time.Hour)
					wantPendingAudit(t, tb, "listing", 2)
					rig.WantRoute(t, tb, "t", "b", "2")
					rig.WantRoute(t, tb, "t", "c", "2")
				})
			})
		})
	}
}

// TestEvictionDuringAHydrate: retention removes values that a first hydrate has not received yet, and no later read of the log
// shows it: the watch is lost first, the process ends, or the read fails.
func TestEvictionDuringAHydrate(t *testing.T) {
	for name, then := range map[string]func(l *kvtest.Log){
		"watch lost":    (*kvtest.Log).LoseWatches,
		"reading fails": func(l *kvtest.Log) { l.Inject(kvtest.Fault{At: kvtest.PointInfo, Fail: true}) },
		"ends":          func(l *kvtest.Log) { l.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: -1}) },
	} {
		t.Run(name, func(t *testing.T) {
			acrossRestarts(t, evicting, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
				setRoutes(t, log, "1", "a", "b", "c", "d", "e", "f", "g", "h")
				log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 4, Limit: 1},
					kvtest.Fault{At: kvtest.PointNext, Skip: 1, Do: func(l *kvtest.Log) { l.EvictTo(5) }},
					kvtest.Fault{At: kvtest.PointNext, Skip: 3, Do: then})
				live(runtime.RepairOptions{}, func(*rig.Tables) { time.Sleep(time.Minute) })
				live(runtime.RepairOptions{}, func(tb *rig.Tables) {
					time.Sleep(time.Hour)
					tb.CaughtUp(t, log)
					wantPendingAudit(t, tb, "listing", 5)
				})
			})
		})
	}
}

// TestHydrateOfALogThatCanEvict: no audit is pending once it is certain that nothing was evicted meanwhile.
func TestHydrateOfALogThatCanEvict(t *testing.T) {
	acrossRestarts(t, evicting, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
		setRoutes(t, log, "1", "a", "b", "c")
		live(runtime.RepairOptions{AuditEvery: -1}, func(tb *rig.Tables) {
			time.Sleep(time.Second)
			wantPendingAudit(t, tb, "", 3)
		})
	})
}

// TestAgedOutIsRemembered: only the server's marker of an aged-out value shows that a log has ever evicted, and it is gone
// when the fold is repaired or audited.
func TestAgedOutIsRemembered(t *testing.T) {
	acrossRestarts(t, kvtest.Limits{}, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
		setRoutes(t, log, "1", "old", "a", "b")
		live(runtime.RepairOptions{}, func(tb *rig.Tables) { tb.CaughtUp(t, log) })
		log.AgeOut(rig.RouteKey("t", "old").String(), true)
		live(runtime.RepairOptions{}, func(tb *rig.Tables) {
			tb.CaughtUp(t, log)
			rig.WantRoute(t, tb, "t", "old", "1")
		})
		setRoutes(t, log, "2", "a", "b", "a", "b")
		log.PurgeMarkers()
		live(runtime.RepairOptions{}, func(tb *rig.Tables) {
			rig.WaitEnded(t, tb)
			rig.WantRoute(t, tb, "t", "old", "1")
			if st := tb.Fold.Status(); st.Repair == nil || st.Repair.Plan != "no restore source" {
				t.Errorf("status %+v", st)
			}
		})
	})
}

// TestAgedOutIsSeenByAHydrate: an age-out marker in a re-list means that the fold lacks a value.
func TestAgedOutIsSeenByAHydrate(t *testing.T) {
	acrossRestarts(t, kvtest.Limits{}, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
		setRoutes(t, log, "1", "old", "a")
		log.AgeOut(rig.RouteKey("t", "old").String(), true)
		live(runtime.RepairOptions{}, func(tb *rig.Tables) {
			time.Sleep(time.Hour)
			wantPendingAudit(t, tb, "listing", 1)
		})
	})
}

// TestAuditRemembersEviction: an audit that finds an age-out marker, or retention at work, is remembered by later ones.
func TestAuditRemembersEviction(t *testing.T) {
	acrossRestarts(t, kvtest.Limits{}, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
		often := runtime.RepairOptions{Mode: runtime.RepairOff, AuditEvery: time.Second}
		setRoutes(t, log, "1", "old", "gone", "a")
		live(often, func(tb *rig.Tables) { tb.CaughtUp(t, log) })
		log.Remove(rig.RouteKey("t", "gone").String())
		log.PurgeMarkers()
		setRoutes(t, log, "2", "a")
		live(often, func(tb *rig.Tables) {
			tb.CaughtUp(t, log) // which leaves an audit for markers pending
			log.SetLimits(evicting)
			log.EvictTo(2)
			time.Sleep(5 * time.Second)
			log.SetLimits(kvtest.Limits{})
		})
		live(often, func(tb *rig.Tables) {
			time.Sleep(time.Hour)
			rig.WantRoute(t, tb, "t", "old", "1")
			wantPendingAudit(t, tb, "identity+markers", 3)
		})
	})
}
