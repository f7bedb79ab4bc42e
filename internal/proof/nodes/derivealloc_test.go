//go:build !race

package nodes

import (
	"slices"
	"testing"

	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
)

// Under the race detector, sync.Pool drops buffers at random.
func TestDeriveLongestMatchDoesNotAllocate(t *testing.T) {
	origins := deriveOrigins("")
	db := foldtest.Open(t, routesv1fold.Edge, origins.Option())
	putOrigin(t, db, "*.example.com", "wild")
	putOrigin(t, db, "a.example.com", "replaced")
	putOrigin(t, db, "a.example.com", "exact")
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
		t.Errorf("got %q with %v allocations", got, allocs)
	}
}
