package writes

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func (n *undoNode) purgeStream() {
	for _, u := range n.log.Retained() {
		n.log.RemoveMessage(u.Version.Seq())
	}
}

// revertPart reverts all routes, and expects some to be left for a reason.
func (n *undoNode) revertPart(o runtime.RevertOptions, why string) runtime.Reverted[ft.RouteKey] {
	n.t.Helper()
	r, err := n.Routes.Revert(testkit.Context(n.t), ft.RouteAll(), o)
	if !errors.Is(err, runtime.ErrRevertIncomplete) || !strings.Contains(err.Error(), why) || runtime.Hint(err) == "" {
		n.t.Fatalf("revert with %+v: error %v; want an incomplete one with %q", o, err, why)
	}
	return r
}

func TestRevertAfterAPurgeOfTheStream(t *testing.T) {
	audit := func(n *undoNode) {
		time.Sleep(time.Hour)
		rig.WantText(n.t, "rows after the purge", n.rows(), "")
	}
	for name, purge := range map[string]func(*undoNode){
		"before the audit":    func(n *undoNode) { n.purgeStream() },
		"after the audit":     func(n *undoNode) { n.purgeStream(); audit(n) },
		"audit, then restart": func(n *undoNode) { n.purgeStream(); audit(n); n.Close(n.t); n.start() },
		"restart, then audit": func(n *undoNode) { n.Close(n.t); n.purgeStream(); audit(n.start()) },
	} {
		for _, onlyPurged := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", onlyPurged), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
					n.write("a=1", "b=1", "c=1", "gone=1")
					o, want := rig.ToRevision(n.start().set("b=2", "gone=")), "a=1 b=2 c=1"
					time.Sleep(time.Minute)
					purge(n)
					n.set("c=later", "d=later")
					if onlyPurged {
						o, want = runtime.RevertOptions{To: time.Now().Add(-9 * time.Hour), Purged: true}, "a=1 b=2 c=later d=later"
					}
					n.revert(o, want)
					time.Sleep(time.Hour)
					rig.WantText(t, "rows after the next audit", n.rows(), want)
				})
			})
		}
	}
}

func TestRevertAfterARepairRemovedPurgedRows(t *testing.T) {
	for _, onlyPurged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
			good := n.set("a=1", "b=1")
			n.Close(t)
			n.write("c=missed", "d=missed")
			n.purgeStream()
			n.start().applied()
			n.Close(t)
			rig.WantText(t, "rows after the repair", n.start().rows(), "")
			n.refuses(rig.ToRevision(good+1), "missed writes between revisions 2 and 4")
			n.refuses(rig.ToRevision(good+2), "missed writes between revisions 2 and 4")
			if onlyPurged {
				n.revertPart(runtime.RevertOptions{ToRevision: good, Purged: true}, "missed writes")
				rig.WantText(t, "rows", n.rows(), "a=1 b=1")
			}
			n.revert(rig.ToRevision(good), "a=1 b=1")
		})
	}
}

// Every key is written while the node is down, so its cursor expires.
func TestJournalOutlastsARelist(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	good := n.set("a=1", "b=1", "c=secret")
	n.Close(t)
	n.write("a=2", "a=3", "b=", "d=3")
	if _, err := n.log.Delete(t.Context(), "route.t.c", kv.DeleteOptions{Purge: true}); err != nil {
		t.Fatal(err)
	}
	repaired := n.start().applied()
	n.refuses(rig.ToRevision(good+1), "was repaired")
	rig.WantText(t, "lost", n.revertPart(rig.ToRevision(good), "erased").Lost, "[route.t.c]")
	rig.WantText(t, "rows", n.rows(), "a=1 b=1")
	n.revert(rig.ToRevision(repaired), "a=3 d=3")
	n.Close(t)
	if bytes.Contains(n.journal(), []byte("secret")) {
		t.Error("the value of a key with a purge marker is still in the files")
	}
}

func TestRevertOfAPurgeThatOverflowsTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
		n.o.Journal.MaxBytes, n.o.Repair.Chunk = 64<<10, 5
		for i := range 100 {
			n.write(fmt.Sprint("d", i, "=", strings.Repeat("x", 1000)))
		}
		good := n.start().applied()
		time.Sleep(2 * time.Hour)
		n.purgeStream()
		time.Sleep(30 * time.Minute)
		if m := n.Fold.Status().Tables[0].MassChange; m == nil || m.Purged != 100 {
			t.Errorf("the mass change is %+v", m)
		}
		n.refuses(rig.ToRevision(good), "no longer has")
		if r := n.revertPart(runtime.RevertOptions{ToRevision: good, Purged: true}, "no longer has"); len(r.Restored) < 40 {
			t.Errorf("%d rows are restored", len(r.Restored))
		}
	})
}

func TestRevertThatRestoresNothingFails(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	good := n.set("a=1")
	n.revert(rig.ToRevision(good), "a=1")
	n.refuses(rig.ToRevision(good+1), "past the bucket's last")
	n.refuses(runtime.RevertOptions{To: time.Now().Add(time.Hour)}, "in the future")
	n.refuses(runtime.RevertOptions{ToRevision: good, Purged: true}, "no row that was purged")
	n.refuses(rig.ToRevision(n.set("a=")), "has no row")
}

func TestRevertAfterAPurgeOfRowsThatDrop(t *testing.T) {
	for name, c := range map[string]struct {
		limits    kvtest.Limits
		ttl, want time.Duration
	}{
		"no limit": {},
		"max age":  {limits: kvtest.Limits{MaxAge: 5 * time.Hour}},
		"TTL":      {rig.ByTTL, 5 * time.Hour, 5*time.Hour - time.Minute},
		"no TTL":   {limits: rig.ByTTL},
	} {
		for _, wait := range []time.Duration{0, time.Hour} {
			for _, onlyPurged := range []bool{false, true} {
				t.Run(fmt.Sprint(name, " ", wait, " ", onlyPurged), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						n := newUndoNode(t, rig.Backends[0], c.limits).start()
						_, err := ft.NewSessionWriter(n.log, runtime.WithTTL(c.ttl)).Put(t.Context(), &foldtestv1.Session{Region: "eu", Id: 1, User: "ann"})
						rig.WantText(t, "error", err, "<nil>")
						good, written := n.applied(), n.log.Retained()[0]
						time.Sleep(time.Minute + time.Millisecond)
						n.purgeStream()
						time.Sleep(wait)
						_, err = n.Sessions.Revert(testkit.Context(t), ft.SessionAll(), runtime.RevertOptions{ToRevision: good, Purged: onlyPurged})
						e, getErr := n.log.Get(t.Context(), written.Key)
						hasLifetime := e.Lifetime().Round(time.Minute) == max(c.want-wait, 0)
						if err != nil || getErr != nil || !bytes.Equal(e.Value, written.Value) || !hasLifetime {
							t.Errorf("the revert returns %v, and the bucket has %+v, %v", err, e, getErr)
						}
					})
				})
			}
		}
	}
}

func TestRevertAfterAPurgeOfKeptRowsThatAgeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], rig.ByAge).start()
		n.set("old=1")
		time.Sleep(2 * time.Minute)
		good := n.set("young=1")
		n.purgeStream()
		rig.WantText(t, "restored", n.revert(runtime.RevertOptions{ToRevision: good, Purged: true}, "old=1 young=1").Restored, "[route.t.young]")
	})
}

func TestRevertWithAnEndReportsPurgedRows(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{}).start()
	good := n.set("a=1")
	n.purgeStream()
	n.revertPart(runtime.RevertOptions{ToRevision: good, Until: n.set("b=1")}, "1 row was purged")
	n.revert(runtime.RevertOptions{ToRevision: good, Purged: true}, "a=1")
}

// The node never receives the marker, since the artifact's cursor is past it.
func TestArtifactLeavesNoPurgedValueInTheJournal(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		healthy := e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
		n := newUndoNode(e.T, rig.Backends[0], rig.ByAge)
		n.log, n.o.Repair = e.Bucket, runtime.RepairOptions{Mode: runtime.RepairContinue, Source: e.Source()}
		n.start().set("a=secret", "b=1")
		n.Close(e.T)
		_, err := e.Bucket.Delete(e.Context(), "route.t.a", kv.DeleteOptions{Purge: true})
		testkit.Must(e, err)
		e.Pass(2 * time.Minute)
		n.write("c=1")
		healthy.Export("healthy")
		n.start()
		e.Pass(time.Minute)
		rig.WantText(e.T, "rows", n.rows(), "b=1 c=1")
		n.Close(e.T)
		if bytes.Contains(n.journal(), []byte("secret")) {
			e.Error("the value is still in the files")
		}
	})
}

// To delete an evicted row, a revert first puts it again. Another writer's put of the same value is not that put.
func TestRevertSparesAnEvictedRowThatIsRenewed(t *testing.T) {
	n := newUndoNode(t, rig.Backends[0], kvtest.Limits{Evicts: true}).start()
	good := n.set("z=1")
	n.set("b=2")
	n.log.AgeOut("route.t.b", false)
	n.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Do: func(*kvtest.Log) { n.write("b=2") }})
	r, err := n.Routes.Revert(testkit.Context(t), ft.RouteAll(), rig.ToRevision(good))
	n.applied()
	if !errors.Is(err, runtime.ErrRevertIncomplete) || len(r.Later) != 1 || n.rows() != "b=2 z=1" {
		t.Errorf("%+v, error %v, rows %q", r, err, n.rows())
	}
}
