package virtual

import (
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/natskv"
)

// These stories are about the deletes that a store with a doubt remembers.

// briefAge is a max age that takes little work to sleep through.
const briefAge = 4 * time.Minute

var (
	brief         = natskv.BucketConfig{MaxAge: briefAge}
	briefWithTTLs = natskv.BucketConfig{MaxAge: briefAge, MessageTTL: natskv.Required}
	// keeps is the choice of every node here.
	keeps = fold.KeepEvictedRows()
)

// evictAll lets the bucket evict all that was written so far.
func (g *graveyard) evictAll() {
	time.Sleep(briefAge + time.Minute)
	g.busy()
}

func (g *graveyard) unroute(domain string) {
	w := ft.NewRouteWriter(g.client.bucket)
	testkit.Must(g.t, w.Delete(g.t.Context(), ft.RouteKey{Tenant: "t", Domain: domain}))
}

// wantHealed waits until the nodes have asked each other, and fails unless each has just these keys, and no problem.
func wantHealed(pods []*pod, keys ...string) {
	pods[0].g.t.Helper()
	time.Sleep(3 * time.Minute)
	for _, p := range pods {
		p.wantKeys(keys...)
		p.wantProblems()
	}
}

func (p *pod) wantDeletes(want int) {
	p.g.t.Helper()
	got := 0
	count := func(string, uint64) bool {
		got++
		return true
	}
	testkit.Must(p.g.t, kept.EachDeleted(p.g.t.Context(), core.Follower(p.Fold).Store(), "", count))
	if got != want {
		p.g.t.Errorf("the store has %d recorded deletes, want %d", got, want)
	}
}

func TestNodesThatWereAwayInTurnHealEachOther(t *testing.T) {
	for name, opts := range map[string][]fold.Option{
		"by default": nil, "under a scope": {fold.Scope("route.t.")}, "with artifacts": {fold.Artifacts()},
	} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, brief, func(g *graveyard) {
				opts := append(opts, keeps)
				a, b := g.start(routes, opts...), g.start(routes, opts...)
				g.route("old", 0)
				g.route("gone", 0)
				g.evictAll()

				b.stop()
				g.route("short", 0)
				g.route("first", 0)
				g.evictAll()
				a.stop()
				b = g.resume(routes, b.dir, opts...)
				g.unroute("short")
				g.unroute("gone")
				g.route("second", 0)
				g.evictAll()

				a = g.resume(routes, a.dir, opts...)
				wantHealed([]*pod{a, b}, "route.t.first", "route.t.old", "route.t.second")
				a.wantDeletes(0)
				b.wantDeletes(0)
			})
		})
	}
}

func TestADeleteTravelsWithTheRowsOfANodeThatHasADoubt(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		a, b := g.start(routes, keeps), g.start(routes, keeps)
		g.route("old", 0)
		g.evictAll()
		b.stop()
		g.route("short", 0)
		g.evictAll()
		a.stop()

		b = g.resume(routes, b.dir, keeps)
		g.unroute("short")
		g.evictAll()
		heir := g.start(routes, keeps)
		heir.wantDeletes(1)
		b.stop()
		wantHealed([]*pod{heir, g.resume(routes, a.dir, keeps)}, "route.t.old")
	})
}

func TestARowThatHasExpiredDoesNotComeBackWithItsEarlierValue(t *testing.T) {
	withGraveyard(t, briefWithTTLs, func(g *graveyard) {
		a, b := g.start(routes, keeps), g.start(routes, keeps)
		g.busy()
		b.stop()
		g.route("short", 0)
		g.evictAll()
		a.stop()

		b = g.resume(routes, b.dir, keeps)
		g.route("short", time.Second)
		g.evictAll()
		a = g.resume(routes, a.dir, keeps)
		time.Sleep(3 * time.Minute)
		a.wantKeys()
		b.wantKeys()
	})
}

func TestADoubtStaysIfNoNodeSawAnUpdate(t *testing.T) {
	withGraveyard(t, brief, func(g *graveyard) {
		a, b := g.start(routes, keeps), g.start(routes, keeps)
		g.route("gone", 0)
		g.evictAll()
		a.stop()
		b.stop()
		g.unroute("gone")
		g.evictAll()

		a, b = g.resume(routes, a.dir, keeps), g.resume(routes, b.dir, keeps)
		time.Sleep(3 * time.Minute)
		a.wantProblems("unconfirmed")
		b.wantProblems("unconfirmed")
	})
}

// The record is full before the delete that matters.
func TestAFullRecordOfDeletesConfirmsNoRow(t *testing.T) {
	testkit.Long(t)
	withGraveyard(t, brief, func(g *graveyard) {
		a, b := g.start(routes, keeps), g.start(routes, keeps)
		g.busy()
		b.stop()
		g.route("short", 0)
		g.evictAll()
		a.stop()

		b = g.resume(routes, b.dir, keeps)
		for i := range kept.MaxDeletes {
			g.unroute(fmt.Sprint("other", i))
		}
		g.busy()
		g.unroute("short")
		g.evictAll()
		b.stop() // it also has the latest deletes in memory
		g.resume(routes, b.dir, keeps).wantDeletes(kept.MaxDeletes)

		a = g.resume(routes, a.dir, keeps)
		time.Sleep(3 * time.Minute)
		a.wantKeys("route.t.short")
		a.wantProblems("unconfirmed")
	})
}
