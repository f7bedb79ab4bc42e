//go:build unix

package drill

import (
	"errors"
	"fmt"
	"regexp"
	"testing"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestLostBucketWithSeveralScopes(t *testing.T) {
	l := newHub(t)
	shell := l.host(l.srv)
	const heading = "The separate steps"
	step := func(i int, dir string) string { return shell.runbookWith(heading, i, "STORE="+dir, 0) }

	put := func(tenant, domain string) {
		route := &routesv1.Route{Tenant: tenant, Domain: domain, Origin: "web:80"}
		testkit.Value(routesv1fold.NewRouteWriter(l.bucket).Put(l.ctx(), route))
	}
	dirs := map[string]string{}
	nodes := map[string]*fold.DB[routesv1fold.EdgeTables]{}
	start := func(tenant string) {
		nodes[tenant] = l.node(l.srv, tenant, dirs[tenant], fold.Scope(routesv1fold.RouteByTenant(tenant).String()))
	}
	serves := func(tenant string) bool {
		key := routesv1fold.RouteKey{Tenant: tenant, Domain: "old"}
		return testkit.Value(nodes[tenant].Tables.Route.Has(l.ctx(), key))
	}
	isHeld := func(tenant string) bool {
		s := nodes[tenant].Status()
		return len(s.Side) > 0 && s.Side[0].Part == "permit" && errors.Is(nodes[tenant].Err(), kv.ErrLogReplaced)
	}

	for _, tenant := range []string{"acme", "globex", "initech"} {
		put(tenant, "old")
		put(tenant, "older")
		put(tenant, "busy")
		dirs[tenant] = t.TempDir()
		start(tenant)
	}
	l.contains(shell.sh("fold status "+dirs["acme"]), "route.acme.")
	l.contains(shell.sh("fold export "+dirs["acme"]+" --to export"), "only the keys of the scope route.acme.")
	testkit.Must(l, nodes["initech"].Close())

	testkit.Must(l, l.js.DeleteKeyValue(l.ctx(), "edge"))
	l.createBucket()
	l.await("acme's node stops", 0, func() bool { return nodes["acme"].Err() != nil })
	put("globex", "new") // neither a new row nor an overwritten one shows that the others were written back
	put("globex", "busy")

	step(0, dirs["acme"])
	l.contains(step(1, dirs["acme"]), "has switched", "nodes with other scopes need")
	put("initech", "older") // as a restore does that ends early
	put("initech", "busy")
	start("initech")
	for _, tenant := range []string{"globex", "initech"} {
		l.await(tenant+"'s node ignores the permit", 0, func() bool { return isHeld(tenant) })
		if !serves(tenant) {
			t.Fatalf("%s's node has lost its row", tenant)
		}
	}

	// The hint's command for the newest node keeps the rows, and needs no new permit.
	hint := nodes["globex"].Status().Side[0].Hint
	shell.sh(regexp.MustCompile("`(fold restore-bucket .*?)`").FindStringSubmatch(hint)[1] + " --yes")
	l.await("globex's node continues", 0, func() bool { return nodes["globex"].Status().Ready() == nil })
	if !serves("globex") || !isHeld("initech") {
		t.Fatalf("globex's node has its row: %t, and initech's is held: %t; want both",
			serves("globex"), isHeld("initech"))
	}

	shell.sh(fmt.Sprintf("fold adopt-log --fleet %s --yes --force", dirs["initech"]))
	if serves("initech") {
		t.Error("after a forced permit, initech's node still has the row that the bucket lacks")
	}
}
