package following

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// missWrites starts a node with the routes a, b and c, and stops it. Then a is deleted, c is rewritten, d comes, and all ages out.
func missWrites(e *rig.Expiring, o runtime.RepairOptions) (dir string) {
	n := e.Node(e.TempDir(), "Route", o)
	e.Routes("a", "b", "c")
	n.Close()
	e.Bucket.Remove("route.t.a")
	e.Routes("d")
	e.Pass(2 * time.Minute)
	e.Routes("c")
	return n.Dir
}

func TestKeptRowsStopWithoutRepairContinue(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		n := e.Node(missWrites(e, runtime.RepairOptions{}), "Route", runtime.RepairOptions{})
		if err := n.Fold.Err(); !errors.Is(err, runtime.ErrCursorExpired) || !strings.Contains(runtime.Hint(err), "RepairContinue") {
			e.Fatalf("%v; hint %q", err, runtime.Hint(err))
		}
		n.Close()
		n = e.Node(n.Dir, "Route", rig.Continues)
		n.WantRoutes("a b c", "a b")
		n.WantPending("listing")
		e.Routes("b", "e")
		n.Close()
		n = e.Node(n.Dir, "Route", rig.Continues)
		e.Pass(time.Hour) // c and e age out, but the fold has missed nothing since
		n.WantRoutes("a b c e", "a")
	})
}

func TestOnlyARestoreTakesTheRowsOfALaterArtifact(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		o := runtime.RepairOptions{Mode: runtime.RepairContinue, Source: e.Source()}
		healthy := e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
		n := e.Node(missWrites(e, o), "Route", o)
		healthy.Export("healthy")
		e.Pass(10 * time.Second)
		n.WantRoutes("a b c", "a b")

		n = e.Node(e.TempDir(), "Route", o)
		n.WantRoutes("b c d", "")
		n.WantPending("")
	})
}

func TestAnOrdinaryGapMarksNoRow(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Route", rig.Continues)
		e.Routes("old")
		e.Pass(2 * time.Minute)
		e.Routes("new")
		n.Close()
		e.Routes("hot", "hot")
		n = e.Node(n.Dir, "Route", rig.Continues)
		e.Pass(time.Hour)
		n.WantRoutes("hot new old", "")
	})
}

func TestContinueRemovesARowWhoseDeleteExpiredByTTL(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByTTL, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Route", rig.Continues)
		e.Routes("fixed", "a")
		n.Close()
		e.Bucket.RemoveMessage(e.Bucket.Remove("route.t.a"))
		n = e.Node(n.Dir, "Route", rig.Continues)
		e.Pass(time.Second)
		n.WantRoutes("fixed", "")
	})
}

func TestARestoreCarriesUnconfirmedRows(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		e.Node(missWrites(e, rig.Continues), "Route", rig.Continues).Export("doubtful")
		n := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Mode: runtime.RepairContinue, Source: e.Source()})
		n.WantRoutes("a b c", "a b")
	})
}

func TestAHealthyArtifactIsPreferred(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		o := runtime.RepairOptions{Mode: runtime.RepairContinue, Source: e.Source()}
		healthy := e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
		n := e.Node(missWrites(e, o), "Route", o)
		n.Export("bad")
		e.Pass(40 * time.Second)
		healthy.Export("good") // at the same cursor
		e.Node(e.TempDir(), "Route", runtime.RepairOptions{Source: e.Source()}).WantRoutes("b c d", "")
	})
}

func TestContinueThroughAGapOfAnOpenWatch(t *testing.T) {
	rig.WithExpiring(t, 1, kvtest.Limits{Evicts: true}, func(e *rig.Expiring) {
		n := e.Node(e.TempDir(), "Route", rig.Continues)
		e.Bucket.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(l *kvtest.Log) {
			l.Remove("route.t.a")
			e.Routes("b")
			l.EvictTo(3)
		}})
		e.Routes("a")
		e.Pass(time.Second)
		n.WantRoutes("a b", "a")
		if s := n.Fold.Status(); len(s.Repairs) > 0 {
			e.Errorf("repairs: %v", s.Repairs)
		}
	})
}

func TestNoDoubtOnACompleteLog(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByTTL, func(e *rig.Expiring) {
		e.Routes("a", "b")
		n := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Source: e.Source()})
		n.WantRoutes("a b", "")
		n.WantPending("")
	})
}

func TestTheFirstNodeStarts(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		e.Routes("a", "a")
		n := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Source: e.Source()})
		n.WantRoutes("a", "")
		n.WantPending("listing")
	})
}

func TestAdoptNewLogDoesNotSkipARestore(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		healthy := e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
		n := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Source: e.Source(), AdoptNewLog: true})
		n.Close() // with the log's identity and no cursor
		e.Routes("a")
		healthy.Export("healthy")
		e.Pass(2 * time.Minute)
		e.Node(n.Dir, "Route", runtime.RepairOptions{Source: e.Source(), AdoptNewLog: true}).WantRoutes("a", "")
	})
}

func TestAnUnfinishedFirstLoadIsNotResumed(t *testing.T) {
	rig.WithExpiring(t, 1, kvtest.Limits{}, func(e *rig.Expiring) {
		e.Routes("a", "b", "c")
		dir := e.TempDir()
		for applied, resumed := range []bool{false, false, false, true} {
			if applied < 3 { // one more update, then nothing
				e.Bucket.Inject(kvtest.Fault{At: kvtest.PointNext, Limit: 1})
				e.Bucket.Inject(kvtest.Fault{At: kvtest.PointNext, Skip: 1, Delay: -1})
			}
			n := e.Node(dir, "Route", runtime.RepairOptions{})
			if s := n.Fold.Status(); s.Resumed != resumed || s.Applied != uint64(min(applied+1, 3)) {
				e.Errorf("started at %d of 3: resumed is %v, now at %d", applied, s.Resumed, s.Applied)
			}
			n.Close()
		}
	})
}

func TestAuditsStaySpreadAfterAQuietTime(t *testing.T) {
	rig.WithExpiring(t, 1, kvtest.Limits{}, func(e *rig.Expiring) {
		e.Routes("a", "b")
		var nodes []*rig.ExpiringNode
		for range 60 {
			nodes = append(nodes, e.Node(e.TempDir(), "Route", runtime.RepairOptions{}))
		}
		audited := func(since time.Time) (count int) {
			for _, n := range nodes {
				if r := n.Fold.Status().Audit; r != nil && !r.Began.Before(since) {
					count++
				}
			}
			return count
		}
		for round := range 2 {
			e.Pass(time.Hour)
			wrote := time.Now()
			e.Routes("b")
			// A tenth is expected. The chance of more than half is below one in a trillion.
			e.Pass(time.Minute)
			if audited(wrote) > 30 {
				e.Errorf("round %d: %d of 60 nodes audited within a minute", round, audited(wrote))
			}
			e.Pass(10 * time.Minute)
			if audited(wrote) != 60 {
				e.Errorf("round %d: %d of 60 nodes audited within AuditEvery", round, audited(wrote))
			}
		}
	})
}

func TestARestoreMarksTheRowsThatItsExporterHadYetToMark(t *testing.T) {
	rig.WithExpiring(t, 1, kvtest.Limits{Evicts: true}, func(e *rig.Expiring) {
		exporter := e.Node(e.TempDir(), "Route", rig.Continues)
		e.Bucket.Inject(kvtest.Fault{At: kvtest.PointList, Delay: -1}) // its audit does not finish
		e.Bucket.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(l *kvtest.Log) {
			l.Remove("route.t.a")
			e.Routes("b")
			l.EvictTo(3)
		}})
		e.Routes("a")
		e.Pass(time.Second)
		exporter.WantRoutes("a b", "")
		exporter.Export("early")
		n := e.Node(e.TempDir(), "Route", runtime.RepairOptions{Mode: runtime.RepairContinue, Source: e.Source()})
		e.Pass(time.Minute)
		n.WantRoutes("a b", "a")
	})
}

func TestARestartMarksNoMoreRows(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		n := e.Node(missWrites(e, rig.Continues), "Route", rig.Continues)
		e.Pass(2 * time.Minute) // c ages out
		n.WantRoutes("a b c", "a b")
		n.Close()
		n = e.Node(n.Dir, "Route", rig.Continues)
		e.Pass(time.Minute)
		n.WantRoutes("a b c", "a b")
	})
}
