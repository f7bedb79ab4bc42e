//go:build !race

package router

import (
	"testing"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
)

// Under the race detector, sync.Pool drops buffers at random.
func TestRoutingDoesNotAllocate(t *testing.T) {
	e := newEdge(t)
	e.put(&routesv1.Route{Tenant: "acme", Domain: "*.example.com", Origin: "127.0.0.1:1", Enabled: true})
	if n := testing.AllocsPerRun(100, func() {
		if e.router.route("a.b.example.com") == nil {
			t.Fatal("no route")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
