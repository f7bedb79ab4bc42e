package fold_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
)

// TestHooksSeeHydrating: the flag is set until the fold has first caught up, and not after.
func TestHooksSeeHydrating(t *testing.T) {
	log := rig.NewLog()
	var told []bool
	hooks := ft.RouteHookFuncs{Apply: func(_ context.Context, events []ft.RouteEvent) error {
		for i := range events {
			told = append(told, events[i].Hydrating)
		}
		return nil
	}}
	rig.SetRoute(t, log, rig.Route("t", "a", "n"))
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(hooks)}})
	tb.Hydrated(t)
	rig.SetRoute(t, log, rig.Route("t", "b", "n"))
	tb.CaughtUp(t, log)
	tb.Close(t)
	if !slices.Equal(told, []bool{true, false}) {
		t.Errorf("hydrating: %v, want true, then false", told)
	}
}

// TestUnmatchedTokensAreBounded: keys with ever new first tokens are all counted, but only a bounded number of tokens are listed.
func TestUnmatchedTokensAreBounded(t *testing.T) {
	const tokens, most = 70, 64
	log := rig.NewLog()
	for i := range tokens {
		log.Set(fmt.Sprintf("foreign%d.key", i), "x")
	}
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.CaughtUp(t, log)
	tb.Close(t)
	got := tb.Fold.Status().Unmatched
	if len(got) != most+1 || got[""] != tokens-most {
		t.Errorf("%d tokens listed, and %d keys of others; want %d and %d", len(got)-1, got[""], most, tokens-most)
	}
}

// TestDigestDependsOnRevisions: the same values at other revisions give another digest.
func TestDigestDependsOnRevisions(t *testing.T) {
	digest := func(writes int) runtime.Digest {
		log := rig.NewLog()
		for range writes {
			rig.SetRoute(t, log, rig.Route("t", "a", "n"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		tb.CaughtUp(t, log)
		snap, err := tb.Fold.Snapshot()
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
		tb.Close(t)
		return d
	}
	if once, twice := digest(1), digest(2); once == twice || once != digest(1) {
		t.Error("digests are equal for revisions 1 and 2, or differ for the same revision")
	}
}

// TestRejectedEventMayAskForStatus: no lock is held while a user's event runs.
func TestRejectedEventMayAskForStatus(t *testing.T) {
	log := rig.NewLog()
	var tb atomic.Pointer[rig.Tables]
	told := make(chan runtime.Status, 1)
	tb.Store(rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{
		Rejected: func(*runtime.Rejection) { told <- tb.Load().Fold.Status() },
	}}}))
	log.Set("route.t.a", "\xff")
	select {
	case <-told:
	case <-testkit.Context(t).Done():
		t.Fatal("the event could not ask for the fold's status")
	}
}
