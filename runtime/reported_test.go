package fold_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	fold "github.com/typedfold/fold/runtime"
)

// TestHooksSeeHydrating: the flag is set until the fold has first caught up, and not after.
func TestHooksSeeHydrating(t *testing.T) {
	log := newLog()
	var told []bool
	hooks := ft.RouteHookFuncs{Apply: func(_ context.Context, events []ft.RouteEvent) error {
		for i := range events {
			told = append(told, events[i].Hydrating)
		}
		return nil
	}}
	setRoute(t, log, route("t", "a", "n"))
	tb := start(t, log, openStore(t, backends[0], t.TempDir()), startOptions{routes: []fold.TableOption{ft.WithRouteHooks(hooks)}})
	tb.hydrated(t)
	setRoute(t, log, route("t", "b", "n"))
	tb.caughtUp(t, log)
	tb.close(t)
	if !slices.Equal(told, []bool{true, false}) {
		t.Errorf("hydrating: %v, want true, then false", told)
	}
}

// TestUnmatchedTokensAreBounded: keys with ever new first tokens are all counted, but only a bounded number of tokens are listed.
func TestUnmatchedTokensAreBounded(t *testing.T) {
	const tokens, most = 70, 64
	log := newLog()
	for i := range tokens {
		log.Set(fmt.Sprintf("foreign%d.key", i), "x")
	}
	tb := start(t, log, openStore(t, backends[0], t.TempDir()), startOptions{})
	tb.caughtUp(t, log)
	tb.close(t)
	got := tb.f.Status().Unmatched
	if len(got) != most+1 || got[""] != tokens-most {
		t.Errorf("%d tokens listed, and %d keys of others; want %d and %d", len(got)-1, got[""], most, tokens-most)
	}
}

// TestDigestDependsOnRevisions: the same values at other revisions give another digest.
func TestDigestDependsOnRevisions(t *testing.T) {
	digest := func(writes int) fold.Digest {
		log := newLog()
		for range writes {
			setRoute(t, log, route("t", "a", "n"))
		}
		tb := start(t, log, openStore(t, backends[0], t.TempDir()), startOptions{})
		tb.caughtUp(t, log)
		snap, err := tb.f.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		d, err := snap.Digest(testkit.Context(t))
		if err != nil {
			t.Error(err)
		}
		if err := snap.Close(); err != nil {
			t.Error(err)
		}
		tb.close(t)
		return d
	}
	if once, twice := digest(1), digest(2); once == twice || once != digest(1) {
		t.Error("digests are equal for revisions 1 and 2, or differ for the same revision")
	}
}
