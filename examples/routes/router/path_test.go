package router

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
)

func TestTheOriginGetsThePathAsItWasSent(t *testing.T) {
	e := newEdge(t)
	e.put(&routesv1.Route{Tenant: "acme", Domain: "h", Origin: origin(t, "open").URL, Enabled: true})
	r := e.router
	r.policy = foldtest.Open(t, tunnelsv1fold.Policy, fold.Resident(tunnelsv1fold.RuleDesc), fold.Logger(slog.New(slog.DiscardHandler)))
	r.tunnels = foldtest.Open(t, tunnelsv1fold.Tunnels)
	for _, path := range []string{"/admin", "=/exact/"} {
		if _, err := r.policy.Tables.Rule.Put(e.ctx, &tunnelsv1.Rule{Host: "h", Path: path, Service: "guard"}); err != nil {
			t.Fatal(err)
		}
	}
	guard, err := originURL(origin(t, "guard").URL)
	if err != nil {
		t.Fatal(err)
	}
	r.pools.set(tunnelsv1fold.TunnelKey{Service: "guard", Node: "n"}, guard)
	for name, paths := range map[string][]string{
		"open": {
			"/", "/@acme%2Fwidget", "/img/https://cdn.example.com/a.png", "/queues/%2f/jobs", "/a%2Bb%3Bv%3D1",
			"//a/./b", "/v1..v2/...", "/a%20b/?q=..%2F", "/?b=1;a=100%",
		},
		"guard": {"/admin", "/admin//", "/admin/a%2Fb", "/%61dmin//x", "/admin/%252e%252e"},
	} {
		for _, path := range paths {
			if _, got := get(r, "h", path); got != name+" h"+path+" for h" {
				t.Errorf("%s: %q, want it unchanged at %s", path, got, name)
			}
		}
	}
	if _, got := get(r, "h", "/a%2Fb|ü"); got != "open h/a%2Fb%7C%C3%BC for h" {
		t.Errorf("with characters that need an escape: %q", got)
	}
	for _, path := range []string{
		"/admin/%2e%2e/x", "/admin/..%2Fx", "/x/../admin/", "/x/../admin/%2e%2e/y", "/x/..;/admin", "/x%5C..%5Cadmin", "/admin/..",
		"//admin", "/./admin", "/%2e/admin", "/%2Fadmin", "/admin%2Fx", "/admin%2fx|",
		"/admin;x", "/;a%2Fb/admin", "/.;/admin", "/%5Cadmin", "/admin%5Cx", "/exact/.", "/exact/%2e",
	} {
		if code, got := get(r, "h", path); code != http.StatusBadRequest {
			t.Errorf("%s: %d %q, want 400", path, code, got)
		}
	}
}

func TestTheOriginIsNotAskedForAnotherEncoding(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		fmt.Fprintf(w, "asked for %q", req.Header.Get("Accept-Encoding"))
	}))
	defer echo.Close()
	e := newEdge(t)
	e.put(&routesv1.Route{Tenant: "acme", Domain: "h", Origin: echo.URL, Enabled: true})
	if _, got := get(e.router, "h", "/"); got != `asked for ""` {
		t.Error(got)
	}
}
