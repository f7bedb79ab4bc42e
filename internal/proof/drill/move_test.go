//go:build unix

package drill

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
)

// TestMoveToANewBucket follows the runbook with an ordinary node, a strict one and one in memory.
func TestMoveToANewBucket(t *testing.T) {
	testkit.Long(t)
	const heading = "Move the rows to a new bucket"
	s := newSite(t)
	s.contains(s.section(heading), "fold.InMemory", "fold.StrictReadiness", "/readyz?stale=ok")
	s.put("good:80", "a", "b", "deleted")
	s.remove("deleted")

	type database = fold.DB[routesv1fold.EdgeTables]
	open := func(name, dir string, kind fold.Option) *database {
		quiet := fold.Logger(slog.New(slog.DiscardHandler))
		db := testkit.Value(fold.Open(s.ctx(), s.js.Conn(), dir, routesv1fold.Edge, kind, fold.Join(name, nil), quiet))
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	passes := func(db *database, probe string) bool {
		response := httptest.NewRecorder()
		db.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, probe, nil))
		return response.Code == http.StatusOK
	}
	checkRows := func(db *database) {
		t.Helper()
		for domain, want := range map[string]bool{"a": true, "b": true, "deleted": false} {
			_, got, err := db.Tables.Route.Get(s.ctx(), routesv1fold.RouteKey{Tenant: "acme", Domain: domain})
			if got != want || err != nil {
				t.Errorf("route %s: found is %v, want %v; error: %v", domain, got, want, err)
			}
		}
	}

	ordinary := s.newNode("DRILL_NODE=ordinary")
	strict := open("strict", t.TempDir(), fold.StrictReadiness())
	memory := open("memory", "", fold.InMemory())
	s.joined(3)
	alwaysRouted := routers{ordinary}.neverUnrouted("b")

	ordinary.runbook(heading, 0)
	checkRows(memory)

	s.await("the ordinary node stops", 0, func() bool { return ordinary.holds(`fold_state{state="stopped"} == 1`) })
	s.await("the strict node is unready", 0, func() bool { return !passes(strict, "/readyz") && strict.Ready() != nil })
	checkRows(strict)
	if !passes(strict, "/readyz?stale=ok") {
		t.Error("the strict node fails the probe that allows stale rows")
	}

	s.contains(ordinary.runbook(heading, 1), "3 applied")
	s.await("the nodes are ready", 0, func() bool { return passes(strict, "/readyz") && passes(memory, "/readyz") })
	checkRows(strict)
	if !alwaysRouted() {
		t.Error("the ordinary node lacked a route during the move")
	}
}
