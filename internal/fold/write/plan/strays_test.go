package plan_test

import (
	"strings"
	"testing"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
)

func TestAPlanWritesNoRowOutsideItsPrefixes(t *testing.T) {
	_, w := inMemory()
	acme := routesv1fold.RouteByTenant("acme")
	rows := append(routes(0, 2, "a"), &routesv1.Route{Tenant: "acme2", Domain: "h"})

	const want = "outside the pruned prefixes"
	if _, err := w.Plan(t.Context(), rows, acme); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
	for name, prefixes := range map[string][]routesv1fold.RoutePrefix{
		"no prefix":     nil,
		"both prefixes": {acme, routesv1fold.RouteByTenant("acme2")},
	} {
		if p := testkit.Value(w.Plan(t.Context(), rows, prefixes...)); p.Added != 3 {
			t.Errorf("%s: the plan adds %d rows, want 3", name, p.Added)
		}
	}
}
