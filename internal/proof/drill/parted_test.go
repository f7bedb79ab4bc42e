//go:build unix

package drill

import (
	"errors"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// The hub is restored from a backup, and a route is deleted at a revision that the site's mirror has already.
func TestAMirrorHasParted(t *testing.T) {
	testkit.Long(t)
	const backup, remedy = "Back up and restore a bucket", "A mirror has diverged"
	l, store := newLayout(t), t.TempDir()
	l.put("one:80", "a", "revoked")
	hub, site := l.host(l.srv), l.host(l.leaves[0])
	hub.env, site.env = append(hub.env, "BACKUP="+t.TempDir()), append(site.env, "STORE="+store)
	l.mirror(l.leaves[0])
	db := l.node(l.leaves[0], "eu-1", store, fold.StrictReadiness())
	l.joined(1)
	hub.runbook(backup, 0)
	l.put("two:80", "a", "lost")
	hub.sh("fold wait --bucket edge --timeout 1m")

	testkit.Must(l, l.js.DeleteKeyValue(l.ctx(), "edge"))
	hub.runbook(backup, 1)
	l.remove("revoked")
	l.put("three:80", "b", "c", "d")
	testkit.Must(l, db.WaitApplied(l.ctx(), kv.Revision(l.head())))
	hub.sh("! fold wait --bucket edge --timeout 5s")
	l.await("the node reports it", 0, func() bool { return db.Status().Mirror.Parted != "" })
	if db.Ready() == nil {
		t.Error("the node is ready")
	}
	head := l.head()
	l.contains(site.sh("! fold bucket check edge --fix --yes"), "has diverged", "fold bucket remove edge")
	if l.head() != head {
		t.Error("the fix has written to the hub")
	}

	l.contains(site.runbook(remedy, 0), "route.acme.lost")
	site.runbook("Re-create a mirror", 0)
	l.await("the node stops", 0, func() bool { return errors.Is(db.Err(), kv.ErrLogReplaced) })
	site.runbook("Re-create a mirror", 1)
	hub.sh("fold wait --bucket edge --timeout 1m")
	l.await("the node is ready", 0, func() bool { return db.Ready() == nil })
	revoked := routesv1fold.RouteKey{Tenant: "acme", Domain: "revoked"}
	if has, err := db.Tables.Route.Has(l.ctx(), revoked); has || err != nil {
		t.Errorf("the node has the deleted route: %v, %v", has, err)
	}
}
