package router

import (
	"log/slog"
	"testing"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
)

func TestTheOriginGetsThePathThatWasMatched(t *testing.T) {
	e := newEdge(t)
	e.put(&routesv1.Route{Tenant: "acme", Domain: "h", Origin: origin(t, "open").URL, Enabled: true})
	r := e.router
	r.policy = foldtest.Open(t, tunnelsv1fold.Policy, fold.Resident(tunnelsv1fold.RuleDesc), fold.Logger(slog.New(slog.DiscardHandler)))
	r.tunnels = foldtest.Open(t, tunnelsv1fold.Tunnels)
	if _, err := r.policy.Tables.Rule.Put(e.ctx, &tunnelsv1.Rule{Host: "h", Path: "/admin", Service: "guard"}); err != nil {
		t.Fatal(err)
	}
	guard, err := originURL(origin(t, "guard").URL)
	if err != nil {
		t.Fatal(err)
	}
	r.pools.set(tunnelsv1fold.TunnelKey{Service: "guard", Node: "n"}, guard)
	for path, want := range map[string]string{
		"/admin/%2e%2e/x":   "open h/x",
		"/admin/..%2Fx":     "open h/x",
		"/x/../admin/":      "guard h/admin/",
		"//%61dmin%2Fx":     "guard h/admin/x",
		"/admin/%252e%252e": "guard h/admin/%252e%252e",
		"/a%20b/?q=..%2F":   "open h/a%20b/?q=..%2F",
	} {
		if _, got := get(r, "h", path); got != want+" for h" {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
}
