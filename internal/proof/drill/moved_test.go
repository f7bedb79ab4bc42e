//go:build unix

package drill

import (
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
)

func TestANodeThatMovesBetweenAMirrorAndItsOrigin(t *testing.T) {
	l := newHub(t)
	eu, dir := l.addLeaf("eu", l.varz().LeafNode.Port), t.TempDir()
	l.put("one:80", "a", "b", "c")
	l.mirror(eu)
	testkit.Must(l, l.node(eu, "eu-1", dir).Close())

	for _, move := range []struct{ domain, deleted, cause string }{
		{"hub", "a", "probably moved from a mirror to its origin"},
		{"", "b", "probably moved to it from the origin"},
	} {
		l.remove(move.deleted)
		db := l.node(eu, "eu-1", dir, func(c *fold.Config) { c.Domain = move.domain })
		l.await("the node stops", 0, func() bool { return db.Err() != nil })
		status := db.Status()
		if !strings.Contains(status.Error, move.cause) || strings.Contains(status.Error, "re-created") {
			t.Errorf("with the domain %q the node says %q, want %q", move.domain, status.Error, move.cause)
		}

		// The node has lost nothing, so it holds no new one back.
		testkit.Must(l, l.node(eu, "eu-2", t.TempDir(), func(c *fold.Config) { c.Domain = move.domain }).Close())

		command := strings.Trim(regexp.MustCompile("`.*?`").FindString(status.Hint), "`")
		l.contains(l.host(eu).sh(command+" --yes"), "has switched")
		l.await("the node applies the delete", 0, func() bool {
			has, err := db.Tables.Route.Has(l.ctx(), routesv1fold.RouteKey{Tenant: "acme", Domain: move.deleted})
			return err == nil && !has
		})
		testkit.Must(l, db.Close())
	}
}
