package virtual

import (
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// audited is long enough for a routine audit.
const audited = 25 * time.Minute

func TestAKeyThatABucketWithOnlyTTLsLacksIsGone(t *testing.T) {
	withHistory := natskv.BucketConfig{MessageTTL: natskv.Required, History: 5}
	withBoth := natskv.BucketConfig{MarkerTTL: 2 * time.Second, History: 5}
	buckets := map[string]natskv.BucketConfig{
		"TTLs": perKey, "markers": withMarkers, "history": withHistory, "history and markers": withBoth,
	}
	for name, cfg := range buckets {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, cfg, func(g *graveyard) {
				for _, domain := range []string{"a", "b", "c", "d"} {
					g.route(domain, 0)
				}
				p := g.start(routes)
				p.stop()

				g.route("a", time.Second)
				g.route("b", time.Second)
				g.busy()
				p = g.resume(routes, p.dir)
				time.Sleep(swept)
				p.wantKeys("route.t.c", "route.t.d")
				p.wantProblems()

				g.purge("route.t.d")
				time.Sleep(audited)
				p.wantKeys("route.t.c")
				p.wantProblems()
				g.start(routes).wantProblems()
			})
		})
	}
}

func TestAnUpgradedStoreEndsItsDoubtAboutTTLs(t *testing.T) {
	withGraveyard(t, perKey, func(g *graveyard) {
		g.route("a", 0)
		g.route("b", 0)
		p := g.start(routes)
		g.busy()
		p.stop()

		// An earlier release has missed the end of a row, and has marked it.
		g.purge("route.t.a")
		s := testkit.Value(pebblestore.Open(p.dir, pebblestore.Options{BallastBytes: -1}))
		doubt := kv.PendingAudit{}.Add(kv.AuditListing, s.Cursor().Revision())
		testkit.Must(g.t, s.Apply(g.t.Context(), &store.Batch{Ops: []store.Op{
			{Key: store.MetaKey(layout.MetaExpired), Delete: true},
			{Key: store.MetaKey(store.MetaPendingAudit), Value: doubt.AppendBytes(nil)},
			{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "route.t.a"), Value: []byte{}},
		}}, s.Cursor()))
		testkit.Must(g.t, s.Close())

		p = g.resume(routes, p.dir)
		time.Sleep(swept)
		p.wantKeys("route.t.b")
		p.wantProblems()
	})
}

func TestRowsOfAFormerLimitStayBesideTTLs(t *testing.T) {
	withGraveyard(t, agingWithTTLs, func(g *graveyard) {
		old := g.start(routes, fold.KeepEvictedRows())
		g.route("a", 0)
		time.Sleep(ageLimit + time.Minute)
		g.setMaxAge(0)
		g.route("b", time.Second)
		time.Sleep(audited)

		p := g.start(routes)
		time.Sleep(audited)
		old.wantKeys("route.t.a")
		p.wantKeys("route.t.a")
		p.wantProblems()
	})
}

func TestExpiredRowsOfATableThatKeepsThemSurviveARollout(t *testing.T) {
	for name, cfg := range map[string]natskv.BucketConfig{"only TTLs": perKey, "a max age": agingWithTTLs} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, cfg, func(g *graveyard) {
				keep := fold.KeepEvictedRows()
				old, other := g.start(routesAndMetas, keep), g.start(routes, keep, fold.Join("other", nil))
				g.route("a", 0)
				g.meta("a", 2*time.Second)
				g.route("b", 2*time.Second)
				time.Sleep(swept)

				p := g.start(routesAndMetas, keep)
				old.stop()
				p.wantKeys("route.t.a", "route.t.a.meta")
				p.wantProblems()

				// Another service can't supply the row, and does not wait for it.
				time.Sleep(swept)
				p.stop()
				other.stop()
				g.start(routes, keep, fold.Join("other", nil)).wantKeys("route.t.a")
				g.wantWait(routesAndMetas, keep)

				g.busy()
				p = g.resume(routesAndMetas, p.dir, keep)
				time.Sleep(audited)
				p.wantKeys("route.t.a", "route.t.a.meta")
			})
		})
	}
}

// The keys of both tables begin alike, so the peer supplies either both or neither.
func TestAReleaseAddsATableThatKeepsExpiredRows(t *testing.T) {
	withGraveyard(t, agingWithTTLs, func(g *graveyard) {
		g.start(routes, fold.KeepEvictedRows())
		g.route("a", 0)
		time.Sleep(ageLimit + time.Minute)
		g.route("b", time.Minute)

		next := g.start(routesAndMetas, fold.KeepEvictedRows())
		next.wantKeys("route.t.a", "route.t.b")
		next.wantProblems()

		// Once the table has expired rows, only a node with that table will do.
		g.meta("a", time.Minute)
		time.Sleep(2 * time.Minute)
		next.stop()
		g.wantWait(routesAndMetas, fold.KeepEvictedRows())
	})
}

func TestAReleaseAddsATableThatKeepsExpiredRowsToKeptDisks(t *testing.T) {
	withGraveyard(t, agingWithTTLs, func(g *graveyard) {
		pods := []*pod{g.start(routes, fold.KeepEvictedRows()), g.start(routes, fold.KeepEvictedRows())}
		g.route("a", 0)
		time.Sleep(ageLimit + time.Minute)
		g.route("b", ageLimit)
		time.Sleep(time.Minute)

		for _, p := range pods {
			p.stop()
			g.busy()
			p = g.resume(routesAndMetas, p.dir, fold.KeepEvictedRows())
			time.Sleep(time.Minute)
			p.wantKeys("route.t.a", "route.t.b")
			p.wantProblems()
		}
	})
}

func TestANewNodeTakesOnlyTheRowsThatOutliveTheirTTLs(t *testing.T) {
	withGraveyard(t, perKey, func(g *graveyard) {
		g.start(routesAndMetas)
		ofAnotherService := ft.NewSessionWriter(g.client.bucket, fold.WithTTL(time.Second))
		testkit.Value(ofAnotherService.Put(g.t.Context(), &foldtestv1.Session{Region: "eu", Id: 1}))
		g.route("a", 0)
		g.route("b", 0)
		g.meta("a", 2*time.Second)
		time.Sleep(swept)

		// The peer has the session and the purged route until its next audit.
		g.purge("route.t.a")
		p := g.start(routesAndMetas)
		p.wantKeys("route.t.a.meta", "route.t.b")
		p.wantProblems()
	})
}

func TestATableThatKeepsExpiredRowsRefusesTheArtifactOfANodeWithoutThem(t *testing.T) {
	withGraveyard(t, perKey, func(g *graveyard) {
		p := g.start(routesAndMetas)
		g.meta("a", 2*time.Second)
		time.Sleep(swept)
		p.stop()

		g.busy()
		other := g.start(routes, fold.Artifacts())
		time.Sleep(time.Minute)
		if other.Status().Export.Newest.IsZero() {
			g.t.Fatal("the other service has published no artifact")
		}
		p = g.resume(routesAndMetas, p.dir, fold.Artifacts())
		time.Sleep(time.Minute)
		p.wantKeys("route.t.a.meta")
	})
}

func TestUnderALimitANodeDoubtsOnlyOnceItHasSeenATTL(t *testing.T) {
	withGraveyard(t, agingWithTTLs, func(g *graveyard) {
		p := g.start(routes, fold.KeepEvictedRows())
		restart := func() {
			p.stop()
			g.busy()
			p = g.resume(routes, p.dir, fold.KeepEvictedRows())
			time.Sleep(swept)
		}
		g.route("a", 0)
		time.Sleep(ageLimit + time.Minute)
		restart()
		p.wantProblems()

		g.route("b", time.Second)
		time.Sleep(swept)
		restart()
		p.wantProblems("unconfirmed")
		p.wantKeys("route.t.a")
	})
}

func TestANodeLearnsOfTheFirstTTLFromAPeer(t *testing.T) {
	withGraveyard(t, agingWithTTLs, func(g *graveyard) {
		p, peer := g.start(routes, fold.KeepEvictedRows()), g.start(routes, fold.KeepEvictedRows())
		g.route("a", 0)
		g.route("b", 0)
		time.Sleep(ageLimit + time.Minute)
		g.busy()
		p.stop()

		g.route("a", time.Second)
		g.busy()
		time.Sleep(swept)
		p = g.resume(routes, p.dir, fold.KeepEvictedRows())
		time.Sleep(swept)
		for _, p := range []*pod{p, peer} {
			p.wantKeys("route.t.b")
			p.wantProblems()
		}
	})
}
