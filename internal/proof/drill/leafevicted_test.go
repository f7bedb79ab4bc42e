//go:build unix

package drill

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestSiteGetsKeptRowsFromTheHubsBucket(t *testing.T) {
	l := newHub(t)
	eu := l.addLeaf("eu", l.varz().LeafNode.Port)
	l.host(l.srv).sh("fold bucket check edge --fix --yes --max-bytes 64KiB --discard old --max-value-size 9KiB")

	hub := l.node(l.srv, "hub-1", t.TempDir(), fold.Artifacts())
	l.put("one:80", "kept")
	for i := range 10 {
		testkit.Must(l, hub.Sync(l.ctx()))
		testkit.Value(l.bucket.Put(l.ctx(), fmt.Sprint("filler.", i), make([]byte, 8<<10), kv.PutOptions{}))
	}

	l.contains(l.host(eu).sh("fold bucket create edge --mirror-domain hub"), "Config.Domain")
	onMirror := l.node(eu, "eu-1", t.TempDir(), fold.Artifacts())
	if owed := onMirror.Status().Owed; !strings.Contains(owed, "listing") {
		t.Errorf("the node on the mirror has the pending audit %q, want that it may lack evicted rows", owed)
	}

	followHub := func(c *fold.Config) { c.Domain = "hub" }
	site := l.node(eu, "eu-2", t.TempDir(), fold.Artifacts(), followHub)
	extend := func(r *routesv1.Route, _ bool) (*routesv1.Route, error) {
		r.Origin += "80"
		return r, nil
	}
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "kept"}
	testkit.Value(site.Tables.Route.Mutate(l.ctx(), key, extend))

	testkit.Must(l, hub.Sync(l.ctx()))
	route, _, err := hub.Tables.Route.Get(l.ctx(), key)
	if err != nil || route.GetOrigin() != "one:8080" {
		t.Errorf("after the site's Mutate, the hub has %v and %v, want the origin one:8080", route, err)
	}
}
