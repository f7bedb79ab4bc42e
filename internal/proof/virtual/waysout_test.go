package virtual

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/natskv"
)

// These stories are about fleets whose nodes all stop, or all miss some updates.

// giveUp does what fold confirm --bucket does.
func (g *graveyard) giveUp() {
	ctx, js := g.t.Context(), testkit.Value(g.client.conn.JetStream())
	log := testkit.Value(g.client.bucket.Info(ctx))
	testkit.Must(g.t, testkit.Value(peers.ReadMarked(ctx, js, log)).GiveUp(ctx, log.Last))
}

func TestAFleetThatStopsBeforeAnEvictionLeavesAMarker(t *testing.T) {
	for name, c := range map[string]struct {
		bucket  natskv.BucketConfig
		service service
		write   func(*graveyard)
		key     string
		lasts   time.Duration
	}{
		"by age": {brief, routes, func(g *graveyard) { g.route("a", 0) }, "route.t.a", briefAge},
		"by a TTL": {
			briefWithTTLs, metas, func(g *graveyard) { g.meta("a", time.Minute) }, "route.t.a.meta", time.Minute,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, c.bucket, func(g *graveyard) {
				old := g.start(c.service, keeps)
				time.Sleep(time.Minute)
				c.write(g)
				time.Sleep(time.Second)
				old.stop()

				time.Sleep(c.lasts)
				g.wantWait(c.service, keeps)
				g.resume(c.service, old.dir, keeps)
				g.start(c.service, keeps).wantKeys(c.key)
			})
		})
	}
}

// The first successor begins after the marker's oldest row, and yet has every row.
func TestTheMarkerOfAStoppedNodeHoldsUpNobodyWhoCameInTime(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		old := g.start(routes, keeps)
		g.route("a", 0)
		time.Sleep(time.Minute)
		old.stop()

		g.route("a", 0)
		time.Sleep(briefAge / 2)
		g.start(routes, keeps).wantKeys("route.t.a")
		g.evictAll()
		g.start(routes, keeps).wantKeys("route.t.a")
	})
}

func TestTheMarkerOfAJobHoldsUpNoFleetOfScopedNodes(t *testing.T) {
	for name, seeds := range map[string]bool{"the job runs beside a node": false, "the job runs first": true} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, brief, func(g *graveyard) {
				tenant := fold.Scope("route.t.")
				if !seeds {
					g.start(routes, keeps, tenant)
				}
				job := g.start(routes, keeps)
				g.route("a", 0)
				time.Sleep(time.Minute)
				job.stop()
				if seeds {
					g.start(routes, keeps, tenant)
				}

				g.evictAll()
				time.Sleep(15 * time.Minute)
				g.start(routes, keeps, fold.Scope("route.u.")).wantKeys()
				g.start(routes, keeps, tenant).wantKeys("route.t.a")
			})
		})
	}
}

func TestANodeInMemoryLeavesNoMarkerForRowsThatTheBucketHas(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		job := g.resume(routes, "", keeps, fold.InMemory())
		g.route("a", 0)
		time.Sleep(time.Minute)
		job.stop()
		g.evictAll()
		g.resume(routes, "", keeps, fold.InMemory()).wantKeys()
	})
}

func TestGivingUpEndsTheAlertsButABetterStoreStillHeals(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		stale, better := g.start(routes, keeps), g.start(routes, keeps)
		g.route("old", 0)
		g.route("gone", 0)
		g.evictAll()
		stale.stop()
		g.unroute("gone")
		g.route("new", 0)
		g.evictAll()
		better.stop()

		stale = g.resume(routes, stale.dir, keeps)
		inMemory := g.resume(routes, "", keeps, fold.InMemory())
		time.Sleep(time.Minute)
		inMemory.wantProblems("unconfirmed")
		g.giveUp()
		wantHealed([]*pod{stale, inMemory, g.start(routes, keeps)}, "route.t.gone", "route.t.old")

		g.resume(routes, better.dir, keeps)
		wantHealed(g.running, "route.t.new", "route.t.old")
	})
}

func TestGivingUpEndsTheAlertAfterAPurge(t *testing.T) {
	withGraveyard(t, natskv.BucketConfig{MaxAge: 1000 * time.Hour}, func(g *graveyard) {
		inMemory := g.resume(routes, "", keeps, fold.InMemory())
		for _, domain := range []string{"a", "b", "c"} {
			g.route(domain, 0)
		}
		time.Sleep(time.Minute)
		g.purge("route.t.a")
		time.Sleep(20 * time.Minute)
		inMemory.wantProblems("audit_pending")
		g.giveUp()
		time.Sleep(3 * time.Minute)
		inMemory.wantProblems()
		time.Sleep(time.Hour)
		inMemory.wantProblems()
	})
}

func TestGivingUpCoversNoLaterGapAndNoStoppedStore(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		a, b := g.start(routes, keeps), g.start(routes, keeps)
		g.route("old", 0)
		g.evictAll()
		a.stop()
		b.stop()
		g.route("lost", 0)
		g.evictAll()

		a = g.resume(routes, a.dir, keeps)
		time.Sleep(time.Minute)
		g.giveUp()
		wantHealed([]*pod{a}, "route.t.old")
		a.stop()

		b = g.resume(routes, b.dir, keeps)
		time.Sleep(3 * time.Minute)
		b.wantProblems("unconfirmed")
		b.stop()

		g.unroute("old")
		g.evictAll()
		a = g.resume(routes, a.dir, keeps)
		time.Sleep(3 * time.Minute)
		a.wantProblems("unconfirmed")
	})
}

func TestANodeThatHasSkippedTheArtifactDoesNotReplaceIt(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		shelf := testkit.Value(dir.Open(g.t.TempDir(), dir.Options{}))
		newest := func() string {
			artifacts := testkit.Value(transport.New(transport.Options{Store: shelf, Key: "test"}))
			pointer, _, err := artifacts.Pointer(g.t.Context())
			testkit.Must(g.t, err)
			return pointer.Name
		}
		behind, ahead := g.start(routes, fold.Artifacts(shelf)), g.start(routes, fold.Artifacts(shelf))
		g.busy()
		behind.stop()
		g.route("only", 0)
		g.evictAll()
		ahead.stop()
		g.busy()
		g.evictAll()

		onlyCopy := newest()
		behind = g.resume(routes, behind.dir, fold.Artifacts(shelf))
		g.evictAll()
		text := behind.wantProblems("export_old", "audit_pending")
		if got := newest(); got != onlyCopy || !strings.Contains(text, "empty directory") {
			g.t.Errorf("got the artifact %s and the problems %q, want still %s, and the remedy", got, text, onlyCopy)
		}

		// As the hint says.
		g.start(routes, fold.Artifacts(shelf)).wantKeys("route.t.only")
		g.evictAll()
		behind.wantKeys("route.t.only")
		if newest() == onlyCopy {
			g.t.Error("the artifact is still the same, want that the filled nodes export")
		}
	})
}

// The artifact is from before the deletes, so a new node first has the rows, and then removes them.
func TestPagesAreAMassDeleteOnlyOnANodeThatExistedThen(t *testing.T) {
	const wiped = 200
	shelf := fold.Artifacts(testkit.Value(dir.Open(t.TempDir(), dir.Options{})))
	withGraveyard(t, brief, func(g *graveyard) {
		for i := range wiped {
			g.route(fmt.Sprint("gone", i), 0)
		}
		peer, old := g.start(routes, keeps), g.start(routes, shelf)
		time.Sleep(time.Minute)
		old.stop()
		for i := range wiped {
			g.unroute(fmt.Sprint("gone", i))
		}
		g.evictAll()

		young := g.start(routes, shelf)
		young.wantKeys()
		if s := young.Status(); s.Tables[0].Removed != 0 || s.Unconfirmed != 0 {
			t.Errorf("the new node counts %d removed rows and %d unconfirmed ones, want none",
				s.Tables[0].Removed, s.Unconfirmed)
		}
		young.wantProblems()
		young.stop()
		peer.wantKeys()

		old = g.resume(routes, old.dir, keeps)
		time.Sleep(time.Minute)
		if got := old.Status().Tables[0].Removed; got != wiped {
			t.Errorf("the old node counts %d removed rows, want %d", got, wiped)
		}
	})
}
