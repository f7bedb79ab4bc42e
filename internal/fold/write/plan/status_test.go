package plan_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestStatusIsLeftAlone(t *testing.T) {
	_, w := inMemory()
	force(t, planned(t, w, routes(0, 3, "a"), "+3 ~0 -0"), nil)
	p := planned(t, w, routes(0, 2, "b"), "+0 ~2 -1")
	probed := routes(0, 3, "a")
	for _, row := range probed {
		row.Healthy = true
		testkit.Value(w.Put(t.Context(), row))
	}
	force(t, p, nil)
	if !p.Atomic {
		t.Error("one round of statuses has split the batch")
	}
	planned(t, w, routes(0, 2, "b"), nothing)
	p = planned(t, w, routes(0, 2, "c"), "+0 ~2 -0")
	for _, c := range p.Changes() {
		if !c.Old.GetHealthy() || !c.New.GetHealthy() {
			t.Errorf("%+v", c)
		}
	}
	testkit.Value(w.Put(t.Context(), probed[0])) // with another origin
	force(t, p, fold.ErrConflict)

	_, err := w.Plan(t.Context(), probed)
	if rej, ok := errors.AsType[*fold.Rejection](err); !ok || rej.Field != "healthy" {
		t.Fatal(err)
	}
}

func TestPlanFitsWherePutsFit(t *testing.T) {
	for _, token := range []string{"", "fenced"} {
		t.Run(token, func(t *testing.T) {
			t.Parallel()
			b, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{MaxBytes: 1_100_000})
			if token != "" {
				testkit.Value(b.InstallFence(t.Context(), token))
				w = routesv1fold.NewRouteWriter(b, fold.WithFencingToken(token))
			}
			force(t, planned(t, w, routes(0, 20, strings.Repeat("a", 48_000)), "+20 ~0 -0"), nil)
			rows := routes(0, 20, strings.Repeat("b", 48_000))
			p := planned(t, w, rows, "+0 ~20 -0")
			force(t, p, nil)
			if p.Atomic {
				t.Error("Atomic is true")
			}
			_, err := planned(t, w, routes(0, 20, strings.Repeat("c", 60_000)), "+0 ~20 -0").Apply(t.Context(), fold.Force())
			if !strings.Contains(fold.Hint(err), "full") {
				t.Fatal(err)
			}
			planned(t, w, rows, nothing) // a batch that can't fit has written nothing
		})
	}
}

func TestPlanMakesRoomFirst(t *testing.T) {
	t.Parallel()
	_, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{MaxBytes: 1_100_000})
	force(t, planned(t, w, routes(0, 20, strings.Repeat("a", 48_000)), "+20 ~0 -0"), nil)
	rows := routes(0, 20, "small")
	slices.SortFunc(rows, func(a, b *routesv1.Route) int { return strings.Compare(a.GetDomain(), b.GetDomain()) })
	for _, row := range rows[:10] { // these come first by their keys
		row.Origin = strings.Repeat("b", 96_000)
	}
	force(t, planned(t, w, rows, "+0 ~20 -0"), nil)
	planned(t, w, rows, nothing)
}

func TestPlanCountsTheRoomOfHistory(t *testing.T) {
	t.Parallel()
	version := func(letter string) []*routesv1.Route { return routes(0, 20, strings.Repeat(letter, 24_000)) }

	_, w := open(t, natstest.New(t).URL(), natskv.BucketConfig{MaxBytes: 750_000, History: 2})
	force(t, planned(t, w, version("a"), "+20 ~0 -0"), nil)
	if _, err := planned(t, w, version("b"), "+0 ~20 -0").Apply(t.Context(), fold.Force()); !strings.Contains(fold.Hint(err), "full") {
		t.Fatal(err)
	}
	planned(t, w, version("a"), nothing) // the old values would stay, so nothing was written

	_, w = open(t, natstest.New(t).URL(), natskv.BucketConfig{MaxBytes: 1_100_000, History: 2})
	force(t, planned(t, w, version("a"), "+20 ~0 -0"), nil)
	force(t, planned(t, w, version("b"), "+0 ~20 -0"), nil)
	force(t, planned(t, w, version("c"), "+0 ~20 -0"), nil) // each put now removes a value
	planned(t, w, version("c"), nothing)
}
