package fold_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// missWrites starts a node with the routes a, b and c, and stops it. Then a is deleted, c is rewritten, d comes, and all ages out.
func (e *expiring) missWrites(o fold.RepairOptions) (dir string) {
	n := e.node(e.TempDir(), "Route", o)
	e.routes("a", "b", "c")
	n.close()
	e.log.Remove("route.t.a")
	e.routes("d")
	e.pass(2 * time.Minute)
	e.routes("c")
	return n.dir
}

func TestKeptRowsStopWithoutRepairContinue(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		n := e.node(e.missWrites(fold.RepairOptions{}), "Route", fold.RepairOptions{})
		if err := n.f.Err(); !errors.Is(err, fold.ErrCursorExpired) || !strings.Contains(fold.Hint(err), "RepairContinue") {
			e.Fatalf("%v; hint %q", err, fold.Hint(err))
		}
		n.close()
		n = e.node(n.dir, "Route", continues)
		n.wantRoutes("a b c", "a b")
		n.wantPending("listing")
		e.routes("b", "e")
		n.close()
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Hour) // c and e age out, but the fold has missed nothing since
		n.wantRoutes("a b c e", "a")
	})
}

func TestALaterArtifactSettlesUnconfirmedRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		n.wantRoutes("a b c", "a b")
		e.routes("late")
		n.export("doubtful")
		e.pass(time.Minute)
		n.wantRoutes("a b c late", "a b")
		testkit.Must(e, os.RemoveAll(filepath.Join(e.artifacts, "doubtful")))
		healthy.export("healthy")
		e.log.Remove("route.t.late") // after the artifact, which must not bring it back
		e.pass(time.Minute)
		n.wantRoutes("b c d", "")
		n.wantPending("")
	})
}

// overwriteUnseen writes a key twice before any watch delivers it.
func (e *expiring) overwriteUnseen(domain string) {
	synctest.Wait()
	e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 2, Delay: time.Second})
	e.routes("wake")
	synctest.Wait()
	e.routes(domain, domain)
}

func TestOrdinaryGapsDoNotHoldUpSettling(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		e.overwriteUnseen("hot")
		e.pass(2 * time.Second)
		healthy.export("healthy")
		e.overwriteUnseen("hot")
		e.pass(time.Minute)
		n.wantRoutes("b c d hot wake", "")
		n.wantPending("markers") // a purge in such a gap can't be ruled out
	})
}

func TestAnOrdinaryGapMarksNoRow(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.routes("old")
		e.pass(2 * time.Minute)
		e.routes("new")
		n.close()
		e.routes("hot", "hot")
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Hour)
		n.wantRoutes("hot new old", "")
	})
}

func TestContinueMarksARowWhoseDeleteExpiredByTTL(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.routes("fixed", "a")
		n.close()
		e.log.RemoveMessage(e.log.Remove("route.t.a"))
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Second)
		n.wantRoutes("a fixed", "a")
	})
}

func TestARestoreCarriesUnconfirmedRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.node(e.missWrites(continues), "Route", continues).export("doubtful")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()})
		n.wantRoutes("a b c", "a b")
	})
}

func TestAHealthyArtifactIsPreferred(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		o := fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()}
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.missWrites(o), "Route", o)
		n.export("bad")
		e.pass(40 * time.Second)
		healthy.export("good") // at the same cursor
		e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()}).wantRoutes("b c d", "")
		e.pass(40 * time.Second)
		n.wantRoutes("b c d", "")
	})
}

func TestContinueThroughAGapOfAnOpenWatch(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{Evicts: true}, func(e *expiring) {
		n := e.node(e.TempDir(), "Route", continues)
		e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(l *kvtest.Log) {
			l.Remove("route.t.a")
			e.routes("b")
			l.EvictTo(3)
		}})
		e.routes("a")
		e.pass(time.Second)
		n.wantRoutes("a b", "a")
		if s := n.f.Status(); len(s.Repairs) > 0 {
			e.Errorf("repairs: %v", s.Repairs)
		}
	})
}

func TestNoDoubtOnACompleteLog(t *testing.T) {
	withExpiring(t, 1, byTTL, func(e *expiring) {
		e.routes("a", "b")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()})
		n.wantRoutes("a b", "")
		n.wantPending("")
	})
}

func TestTheFirstNodeStarts(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		e.routes("a", "a")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source()})
		n.wantRoutes("a", "")
		n.wantPending("listing")
	})
}

func TestAdoptNewLogDoesNotSkipARestore(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		healthy := e.node(e.TempDir(), "Route", fold.RepairOptions{})
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Source: e.source(), AdoptNewLog: true})
		n.close() // with the log's identity and no cursor
		e.routes("a")
		healthy.export("healthy")
		e.pass(2 * time.Minute)
		e.node(n.dir, "Route", fold.RepairOptions{Source: e.source(), AdoptNewLog: true}).wantRoutes("a", "")
	})
}

func TestAnUnfinishedFirstLoadIsNotResumed(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{}, func(e *expiring) {
		e.routes("a", "b", "c")
		dir := e.TempDir()
		for applied, resumed := range []bool{false, false, false, true} {
			if applied < 3 { // one more update, then nothing
				e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Limit: 1})
				e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Skip: 1, Delay: -1})
			}
			n := e.node(dir, "Route", fold.RepairOptions{})
			if s := n.f.Status(); s.Resumed != resumed || s.Applied != uint64(min(applied+1, 3)) {
				e.Errorf("started at %d of 3: resumed is %v, now at %d", applied, s.Resumed, s.Applied)
			}
			n.close()
		}
	})
}

func TestAuditsStaySpreadAfterAQuietTime(t *testing.T) {
	testkit.Long(t)
	withExpiring(t, 1, kvtest.Limits{}, func(e *expiring) {
		e.routes("a", "b")
		var nodes []*expiringNode
		for range 60 {
			nodes = append(nodes, e.node(e.TempDir(), "Route", fold.RepairOptions{}))
		}
		audited := func(since time.Time) (count int) {
			for _, n := range nodes {
				if r := n.f.Status().Audit; r != nil && !r.Began.Before(since) {
					count++
				}
			}
			return count
		}
		for round := range 2 {
			e.pass(time.Hour)
			wrote := time.Now()
			e.routes("b")
			// A tenth is expected. The chance of more than half is below one in a trillion.
			e.pass(time.Minute)
			if audited(wrote) > 30 {
				e.Errorf("round %d: %d of 60 nodes audited within a minute", round, audited(wrote))
			}
			e.pass(10 * time.Minute)
			if audited(wrote) != 60 {
				e.Errorf("round %d: %d of 60 nodes audited within AuditEvery", round, audited(wrote))
			}
		}
	})
}

func TestARestoreMarksTheRowsThatItsExporterHadYetToMark(t *testing.T) {
	withExpiring(t, 1, kvtest.Limits{Evicts: true}, func(e *expiring) {
		exporter := e.node(e.TempDir(), "Route", continues)
		e.log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: -1}) // its audit does not finish
		e.log.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(l *kvtest.Log) {
			l.Remove("route.t.a")
			e.routes("b")
			l.EvictTo(3)
		}})
		e.routes("a")
		e.pass(time.Second)
		exporter.wantRoutes("a b", "")
		exporter.export("early")
		n := e.node(e.TempDir(), "Route", fold.RepairOptions{Mode: fold.RepairContinue, Source: e.source()})
		e.pass(time.Minute)
		n.wantRoutes("a b", "a")
	})
}

func TestARestartMarksNoMoreRows(t *testing.T) {
	withExpiring(t, 1, byAge, func(e *expiring) {
		n := e.node(e.missWrites(continues), "Route", continues)
		e.pass(2 * time.Minute) // c ages out
		n.wantRoutes("a b c", "a b")
		n.close()
		n = e.node(n.dir, "Route", continues)
		e.pass(time.Minute)
		n.wantRoutes("a b c", "a b")
	})
}
