//go:build !race

package fold_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

// Under the race detector, sync.Pool drops buffers at random. The loop also needs inlining, which make turns off for
// internal/proof.
func TestDeriveLongestMatchDoesNotAllocate(t *testing.T) {
	origins := fold.Derive(routesv1fold.RouteDesc, func(r *routesv1.Route) (string, error) {
		return strings.ToUpper(r.GetOrigin()), nil
	})
	db := foldtest.Open(t, routesv1fold.Edge, origins.Option())

	put := func(domain, origin string) {
		route := &routesv1.Route{Tenant: "t", Domain: domain, Origin: origin, NodeId: "n"}
		testkit.Value(db.Tables.Route.Put(testkit.Context(t), route))
	}
	put("*.example.com", "wild")
	put("a.example.com", "replaced")
	put("a.example.com", "exact")

	got := make([]string, 0, 2)
	allocs := testing.AllocsPerRun(1000, func() {
		got = got[:0]
		for key := range db.Tables.Route.PeekAllByHost("A.example.com:443") {
			origin, _ := origins.Get(key)
			got = append(got, origin)
		}
		origins.Get(routesv1fold.RouteKey{Domain: "absent"})
	})
	if allocs != 0 || !slices.Equal(got, []string{"EXACT", "WILD"}) {
		t.Errorf("got %q with %v allocations, want EXACT and WILD with none", got, allocs)
	}
}
