package virtual

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func wantMentions(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("got %q, want a mention of %q", text, part)
		}
	}
}

func TestTheFirstNodeOfATableMustChoose(t *testing.T) {
	bySize := natskv.BucketConfig{MaxBytes: 1 << 20, DiscardOld: true}
	for limit, cfg := range map[string]natskv.BucketConfig{"max age of 1h": aging, "discard: old": bySize} {
		t.Run(limit, func(t *testing.T) {
			withGraveyard(t, cfg, func(g *graveyard) {
				g.route("a", 0)
				g.start(sessions).wantProblems()
				g.start(metas).wantProblems()
				g.start(routesAndMetas, fold.Scope("other.")).stop()

				dir := g.t.TempDir()
				for _, opt := range []fold.Option{nil, nil, fold.InMemory(), fold.AllowEmptyStart()} {
					_, err := g.try(routes, dir, "", opt)
					if !errors.Is(err, fold.ErrNoChoice) {
						g.t.Fatalf("Open returns %v, want ErrNoChoice", err)
					}
					wantMentions(g.t, err.Error(), "Route", limit, "KeepEvictedRows", "ON_AGE_OUT_DROP", "deletes")
				}
				g.resume(routes, dir, fold.KeepEvictedRows()).wantKeys("route.t.a")
			})
		})
	}
}

func TestNoOtherNodeStopsForAMissingChoice(t *testing.T) {
	withGraveyard(t, natskv.BucketConfig{}, func(g *graveyard) {
		first := g.start(routes)
		g.route("a", 0)
		first.wantProblems()

		g.setMaxAge(ageLimit)
		g.start(routes).stop() // before the first node has noticed the limit
		wantMentions(g.t, first.wantProblems("no_choice"), "Route", "KeepEvictedRows", "ON_AGE_OUT_DROP")
		g.start(routes, fold.Scope("route.another.")).stop()

		time.Sleep(ageLimit)
		second := g.start(routes)
		second.wantKeys("route.t.a")
		second.wantProblems("no_choice")

		// These nodes have not joined the fleet, and yet their marker stands.
		first.stop()
		second.stop()
		g.wantWait(routes)
		g.resume(routes, first.dir).wantKeys("route.t.a")
		g.resume(routes, second.dir, fold.KeepEvictedRows()).wantProblems()
	})
}

func TestANodeReportsThatItCannotRecordItsMarker(t *testing.T) {
	withGraveyard(t, aging, func(g *graveyard) {
		p := testkit.Value(g.try(routes, g.t.TempDir(), "reader", fold.KeepEvictedRows()))
		g.route("a", 0)
		time.Sleep(ageLimit / 2)
		p.wantProblems()

		time.Sleep(ageLimit)
		wantMentions(g.t, p.wantProblems("side_failing"), "marker", "role node")

		g.route("a", 0)
		time.Sleep(3 * time.Minute)
		p.wantProblems()
	})
}

func TestAServiceDoesNotHoardTheRowsThatAnotherDrops(t *testing.T) {
	withGraveyard(t, aging, func(g *graveyard) {
		keep := fold.KeepEvictedRows()
		login, old := g.start(sessions), g.start(routes, keep)
		g.route("a", 0)
		g.meta("a", 0)
		w := ft.NewSessionWriter(g.client.bucket)
		testkit.Value(w.Put(g.t.Context(), &foldtestv1.Session{Region: "eu", Id: 1}))
		time.Sleep(ageLimit / 2)
		old.wantKeys("route.t.a", "route.t.a.meta", sessionKey("eu", 1))

		// The node remembers the pattern, and passes it on.
		login.stop()
		old.stop()
		old = g.resume(routes, old.dir, keep)
		time.Sleep(ageLimit/2 + swept)
		old.wantKeys("route.t.a", "route.t.a.meta")

		p := g.start(routes, keep)
		old.stop()
		testkit.Value(w.Put(g.t.Context(), &foldtestv1.Session{Region: "eu", Id: 2}))
		time.Sleep(ageLimit + swept)
		p.wantKeys("route.t.a", "route.t.a.meta")
		p.wantProblems()
	})
}

func TestAKeeperTakesNoDropForADelete(t *testing.T) {
	withGraveyard(t, aging, func(g *graveyard) {
		settings := func(b *runtime.Binder) { runtime.BindTable(b, ft.SettingsDesc) }
		keeper, other := g.start(routes, fold.Artifacts()), g.start(settings, fold.Artifacts())
		// A third service has had that table with ON_AGE_OUT_DROP.
		core.Follower(other.Fold).LearnDropped([]string{"route.{tenant}.{domain}"})
		g.route("a", 0)
		time.Sleep(ageLimit + time.Minute)
		other.wantKeys()

		keeper.stop()
		g.route("b", 0)
		time.Sleep(2 * ageLimit)
		g.busy()
		keeper = g.resume(routes, keeper.dir, fold.Artifacts())
		time.Sleep(5 * time.Minute)
		keeper.wantKeys("route.t.a")
		keeper.wantProblems("unconfirmed")
	})
}
