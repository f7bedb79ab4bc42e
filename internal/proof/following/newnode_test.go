package following

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
)

// silentPeers is a source whose peers export nothing when they are asked.
type silentPeers struct{ repair.Source }

func (silentPeers) AskPeers(context.Context, kv.Cursor) error { return nil }

func TestSettlingIsAMassDeleteOnlyOnANodeThatExistedThen(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		o := askingNobody(e)
		e.Journal = rig.DayOfJournal
		healthy := e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
		old := e.Node(e.TempDir(), "Route", rig.Continues)
		for i := range wipedRows {
			e.Routes(fmt.Sprint("gone", i))
		}
		e.Pass(24 * time.Hour)
		old.Export("expired")
		old.Close()
		wipe(e)
		e.Pass(2 * time.Minute)
		e.Routes("kept")
		old, young := e.Node(old.Dir, "Route", o), e.Node(e.TempDir(), "Route", o)
		restarted := e.Node(e.TempDir(), "Route", o)
		// A node stores its doubt about the first load with the first commit after it has caught up.
		e.Pass(time.Second)
		e.Routes("kept")
		for range 2 {
			e.Pass(30 * time.Second)
			restarted.Close()
			old.Close()
			e.Routes("kept")
			old, restarted = e.Node(old.Dir, "Route", o), e.Node(restarted.Dir, "Route", o)
		}
		if got := young.Fold.Status().Unconfirmed; got != wipedRows {
			e.Fatalf("the new node has %d unconfirmed rows, want the %d of the expired artifact", got, wipedRows)
		}

		healthy.Export("healthy")
		e.Pass(time.Minute)
		old.WantRoutes("kept", "")
		if got := old.Fold.Status().Tables[0].MassDelete; got == nil || got.Removed != wipedRows {
			e.Errorf("the old node reports the mass delete %+v, want one of %d rows", got, wipedRows)
		}
		for name, n := range map[string]*rig.ExpiringNode{"new": young, "new and restarted": restarted} {
			n.WantRoutes("kept", "")
			if got := n.Fold.Status().Tables[0]; got.MassDelete != nil || got.MassChange != nil {
				e.Errorf("the %s node reports %+v and %+v, want no alert", name, got.MassDelete, got.MassChange)
			}
		}
	})
}

// wipedRows is the number of routes that wipe deletes.
const wipedRows = 200

// startUnsettled returns a healthy node, and a new one that has started from an expired artifact of it.
func startUnsettled(e *rig.Expiring) (healthy, young *rig.ExpiringNode) {
	e.Journal = rig.DayOfJournal
	healthy = e.Node(e.TempDir(), "Route", runtime.RepairOptions{})
	for i := range wipedRows {
		e.Routes(fmt.Sprint("gone", i))
	}
	healthy.Export("expired")
	e.Routes("kept")
	e.Pass(2 * time.Minute)
	e.Routes("kept")
	young = e.Node(e.TempDir(), "Route", askingNobody(e))
	young.WantPending("listing")
	return healthy, young
}

func askingNobody(e *rig.Expiring) runtime.RepairOptions {
	return runtime.RepairOptions{Mode: runtime.RepairContinue, Source: silentPeers{e.Source()}}
}

func wipe(e *rig.Expiring) {
	for i := range wipedRows {
		e.Bucket.Remove(fmt.Sprint("route.t.gone", i))
	}
}

// wantWipeReported checks that young reports the wipe once it has an artifact of healthy.
func wantWipeReported(e *rig.Expiring, healthy, young *rig.ExpiringNode, routes string) {
	e.Helper()
	healthy.Export("healthy")
	e.Pass(time.Minute)
	young.WantRoutes(routes, "")
	if got := young.Fold.Status().Tables[0].MassDelete; got == nil || got.Removed != wipedRows {
		e.Errorf("the node reports the mass delete %+v, want one of %d rows", got, wipedRows)
	}
}

func TestANewNodeReportsAWipeThatItMissesBeforeItIsSettled(t *testing.T) {
	for cause, point := range map[string]kvtest.Point{"a slow watch": kvtest.PointNext, "an outage": kvtest.PointOpen} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(cause, ", restarts=", restarts), func(t *testing.T) {
				rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
					healthy, young := startUnsettled(e)
					e.Pass(time.Minute)
					healthy.Close() // so that the other node meets the fault
					e.Bucket.Inject(kvtest.Fault{At: point, Delay: 3 * time.Minute})
					e.Routes("kept")
					if point == kvtest.PointOpen {
						e.Bucket.LoseWatches()
					}
					e.Pass(10 * time.Second)
					healthy = e.Node(healthy.Dir, "Route", runtime.RepairOptions{})
					wipe(e)
					e.Pass(5 * time.Minute)
					e.Routes("kept")
					if restarts {
						young.Close()
						young = e.Node(young.Dir, "Route", askingNobody(e))
					}
					wantWipeReported(e, healthy, young, "kept")
				})
			})
		}
	}
}

func TestANewNodeReportsAWipeThatItMissesWhileItIsStopped(t *testing.T) {
	rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
		healthy, young := startUnsettled(e)
		e.Pass(time.Minute)
		young.Close()
		wipe(e)
		e.Pass(2 * time.Minute)
		e.Routes("kept")
		young = e.Node(young.Dir, "Route", askingNobody(e))
		e.Pass(time.Minute)
		wantWipeReported(e, healthy, young, "kept")
	})
}

func TestASettledNodeReportsAWipeWhoseMarkersWerePurged(t *testing.T) {
	for _, settledBy := range []string{"an audit", "a repair"} {
		t.Run(settledBy, func(t *testing.T) {
			rig.WithExpiring(t, 1, rig.ByAge, func(e *rig.Expiring) {
				healthy, young := startUnsettled(e)
				e.Pass(time.Minute)
				if settledBy == "a repair" {
					young.Close()
					e.Routes("kept")
					e.Pass(2 * time.Minute)
					e.Routes("kept")
					healthy.Export("before the wipe")
					young = e.Node(young.Dir, "Route", askingNobody(e))
				} else {
					healthy.Export("before the wipe")
				}
				e.Pass(time.Minute)
				young.WantPending("")

				e.Routes("kept") // it stays in the log, so the cursor does not expire
				young.Close()
				wipe(e)
				e.Pass(time.Second)
				e.Bucket.PurgeMarkers()
				e.Routes("later")
				young = e.Node(young.Dir, "Route", askingNobody(e))
				wantWipeReported(e, healthy, young, "kept later")
			})
		})
	}
}

func TestANewNodeCountsTheRowsOfSessionsThatAnAuditRemoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "tunnels", Limits: rig.ByAge})
		e, dir := &rig.Expiring{T: t, Bucket: log}, t.TempDir()
		start := func() *runtime.Fold {
			options := runtime.Options{Logger: rig.Quiet, Repair: rig.Continues}
			options.Repair.AuditEvery = time.Minute // before a cleaner ends the session
			b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], dir), options)
			testkit.Value(ownedv1fold.RegisterTunnel(b))
			fold := testkit.Value(b.Start(t.Context()))
			t.Cleanup(func() { _ = fold.Close() })
			e.Pass(10 * time.Second)
			return fold
		}
		e.Routes("evicted")
		e.Pass(2 * time.Minute)
		tunnel := &ownedv1.Tunnel{Id: "a", Session: elect.Kind{Prefix: "session"}.New(10 * time.Minute)}
		written := log.Set("tunnel.a", string(testkit.Value(proto.Marshal(tunnel))))
		e.Routes("kept")
		fold := start()
		e.Routes("later")
		e.Pass(time.Second)
		testkit.Must(t, fold.Close())

		log.RemoveMessage(written)
		fold = start()
		e.Pass(2 * time.Minute)
		got := fold.Status()
		if removed := got.Tables[0].Removed; !strings.Contains(got.Owed, "listing") || removed != 1 {
			t.Errorf("got the pending audit %q and %d removed rows, want one of the listing and 1", got.Owed, removed)
		}
	})
}
