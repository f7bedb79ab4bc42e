package nodes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
)

func TestElectFailsIfTheLeaderReconcilesAnotherScope(t *testing.T) {
	const ttl, acme, bolt = 10 * time.Second, "route.acme.", "route.bolt."
	ignore := func(context.Context, routesv1fold.RouteKey, *routesv1.Route) error { return nil }
	for _, c := range []struct {
		when                string
		standby             []string
		reconciles, crashes bool
		wantRefusal         bool
	}{
		{when: "another tenant", standby: []string{bolt}, reconciles: true, wantRefusal: true},
		{when: "the same tenant", standby: []string{acme}, reconciles: true},
		{when: "one more tenant", standby: []string{acme, bolt}, reconciles: true},
		{when: "no scope", standby: []string{""}, reconciles: true},
		{when: "a job that does not reconcile", standby: []string{bolt}},
		{when: "a dead leader", standby: []string{bolt}, reconciles: true, crashes: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*ttl)
			defer cancel()
			fleet := foldtest.Shared()
			leader := foldtest.Start(t, routesv1fold.Edge, fleet, fold.Scope(acme))
			go leader.Tables.Route.Reconcile(ctx, ignore) // outside the election
			go leader.Elect(ctx, "probe", ttl, func(ctx context.Context) error {
				if !c.reconciles {
					return nil
				}
				return leader.Tables.Route.Reconcile(ctx, ignore)
			})
			time.Sleep(ttl)
			if c.crashes {
				leader.Crash()
			}

			standby := foldtest.Open(t, routesv1fold.Edge, fleet, fold.Scope(c.standby...))
			err := standby.Elect(ctx, "probe", ttl, func(context.Context) error { return nil })
			isRefusal := strings.Contains(fmt.Sprint(err), "nobody reconciles this node's "+bolt)
			if isRefusal != c.wantRefusal || (!isRefusal && !errors.Is(err, context.DeadlineExceeded)) {
				t.Errorf("%s: Elect returned %v; want a refusal: %v", c.when, err, c.wantRefusal)
			}
		})
	}
}
