package plan_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	flagsv1 "github.com/typedfold/fold/examples/adopt/gen/flags/v1"
	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

type routePlan = fold.Plan[routesv1fold.RouteKey, *routesv1.Route]

// get returns a function that returns v, or fails the test.

func wantError(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error %v, want %v", err, want)
	}
}

func routes(from, to int, origin string) (all []*routesv1.Route) {
	for i := from; i < to; i++ {
		all = append(all, &routesv1.Route{Tenant: "acme", Domain: fmt.Sprintf("h%06d", i), Origin: origin})
	}
	return all
}

// planned returns a plan that prunes the tenant acme. want has its counts.
func planned(t testing.TB, w routesv1fold.RouteWriter, rows []*routesv1.Route, want string) *routePlan {
	t.Helper()
	p := testkit.Value(w.Plan(t.Context(), rows, routesv1fold.RouteByTenant("acme")))
	if got := fmt.Sprintf("+%d ~%d -%d", p.Added, p.Changed, p.Deleted); got != want {
		t.Fatalf("the plan is %s, want %s", got, want)
	}
	return p
}

const nothing = "+0 ~0 -0"

func force(t testing.TB, p *routePlan, want error) {
	t.Helper()
	_, err := p.Apply(t.Context(), fold.Force())
	wantError(t, err, want)
}

func inMemory() (*kvtest.Log, routesv1fold.RouteWriter) {
	log := kvtest.NewLog(kvtest.Options{})
	return log, routesv1fold.NewRouteWriter(log, runtime.WithLogicalBucket("edge"))
}

func TestPruneAndBreaker(t *testing.T) {
	log, w := inMemory()
	log.Set("route.acme2.x", "")
	log.Set("route.acme.x.of-another-table", "")
	force(t, planned(t, w, routes(0, 10, "a"), "+10 ~0 -0"), nil)
	refused := func(p *routePlan, empty bool) {
		t.Helper()
		_, err := p.Apply(t.Context())
		if large, ok := errors.AsType[*fold.LargeChangeError](err); !ok || large.Empty != empty {
			t.Fatal(err)
		}
	}
	refused(planned(t, w, routes(0, 6, "a"), "+0 ~0 -4"), false)
	testkit.Value(planned(t, w, routes(0, 7, "a"), "+0 ~0 -3").Apply(t.Context()))
	refused(planned(t, w, nil, "+0 ~0 -7"), true)
	if p := testkit.Value(w.Plan(t.Context(), routes(0, 100, "a")[1:])); p.Deleted != 0 || p.Unchanged != 6 {
		t.Fatalf("without a prefix: %+v", p)
	}
	if _, err := w.Plan(t.Context(), nil, routesv1fold.RoutePrefix{}); err == nil {
		t.Fatal("the zero prefix prunes")
	}
}

func TestDuplicates(t *testing.T) {
	_, w := inMemory()
	rows := routes(0, 2, "a")
	_, err := w.Plan(t.Context(), append(rows, rows[0]))
	wantError(t, err, fold.ErrDuplicate)
	rows[0].Cert, rows[1].Cert = []byte("c"), []byte("c")
	_, err = w.Plan(t.Context(), rows)
	wantError(t, err, fold.ErrDuplicate)
	testkit.Value(w.Put(t.Context(), rows[0]))
	_, err = w.Plan(t.Context(), rows[1:])
	wantError(t, err, fold.ErrDuplicate)
	planned(t, w, rows[1:], "+1 ~0 -1")
}

func TestOtherProgramsValues(t *testing.T) {
	log, w := inMemory()
	const unknownField = "\xf8\x01\x07"
	log.Set("route.acme.h000000", "\x1a\x01a"+unknownField+"\x12\x07h000000\x0a\x04acme")
	planned(t, w, routes(0, 1, "a"), nothing)
	force(t, planned(t, w, routes(0, 1, "b"), "+0 ~1 -0"), nil)
	if e := testkit.Value(log.Get(t.Context(), "route.acme.h000000")); !strings.Contains(string(e.Value), unknownField) {
		t.Fatalf("stored %q", e.Value)
	}

	log.Set("flag.a.b", `{ "percent": 5, "name": "b", "team": "x", "enabled": false }`)
	flags := runtime.NewKeyedWriter(log, flagsv1fold.FlagDesc, runtime.WithLogicalBucket("flags"))
	for changed, percent := range []int32{5, 6} {
		rows := map[flagsv1fold.FlagKey]*flagsv1.Flag{{App: "a", Name: "b"}: {App: "a", Name: "b", Percent: percent}}
		p := testkit.Value(flags.PlanAt(t.Context(), rows))
		testkit.Value(p.Apply(t.Context()))
		want := fmt.Sprintf(`{ "percent": %d, "name": "b", "team": "x", "enabled": false }`, percent)
		if e := testkit.Value(log.Get(t.Context(), "flag.a.b")); string(e.Value) != want || p.Changed != changed {
			t.Fatalf("%d changed, stored %s", p.Changed, e.Value)
		}
	}
}

func TestUndecodableRow(t *testing.T) {
	log, w := inMemory()
	rows := routes(0, 1, "a")
	rev := testkit.Value(w.Put(t.Context(), rows[0]))
	bad := log.Set(rev.KeyString(), "\xff")
	_, create := w.Create(t.Context(), rows[0])
	_, update := w.Update(t.Context(), rows[0], rev)
	batch := runtime.NewBatch(log)
	w.UpdateIn(batch, rows[0], rev)
	for _, err := range []error{create, update, batch.Commit(t.Context()), w.Delete(t.Context(), rev.Key(), runtime.At(rev))} {
		wantError(t, err, fold.ErrConflict)
		if rej, ok := errors.AsType[*fold.Rejection](err); !ok || rej.Revision != bad {
			t.Fatal(err)
		}
	}
	if c := planned(t, w, rows, "+0 ~1 -0").Changes()[0]; c.Rejected == nil || c.Old != nil || c.New.GetOrigin() != "a" || c.Key != rev.Key() {
		t.Fatalf("%+v", c)
	}
	testkit.Value(w.Update(t.Context(), rows[0], fold.NewRev(rev.Key(), bad)))
}

func TestFaultsAfterThePlan(t *testing.T) {
	log, w := inMemory()
	log.Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true})
	force(t, planned(t, w, routes(0, 3, "a"), "+3 ~0 -0"), nil)

	p := planned(t, w, routes(0, 3, "b"), "+0 ~3 -0")
	log.Recreate()
	force(t, planned(t, w, routes(0, 3, "c"), "+3 ~0 -0"), nil) // at the same revisions
	force(t, p, kv.ErrLogReplaced)

	force(t, planned(t, w, routes(0, 1, "c"), "+0 ~0 -2"), nil)
	p = planned(t, w, routes(0, 3, "c"), "+2 ~0 -0")
	log.PurgeMarkers()
	force(t, p, nil)

	p = planned(t, w, routes(0, 3, "d"), "+0 ~3 -0")
	log.Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true}, kvtest.Fault{At: kvtest.PointRead, Fail: true})
	force(t, p, kv.ErrOutcomeUnknown)
}

func TestRowsOfSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, tunnelsv1fold.Tunnels)
		s := testkit.Value(db.Node.OpenSession(t.Context(), 10*time.Second, nil))
		rows := []*tunnelsv1.Tunnel{{Service: "web", Node: "n"}}
		testkit.Value(db.With(s).Tunnel.Put(t.Context(), rows[0]))
		if p := testkit.Value(db.Tables.Tunnel.Plan(t.Context(), nil, tunnelsv1fold.TunnelAll())); p.Deleted != 0 || p.Owned != 1 {
			t.Fatalf("%+v", p)
		}
		_, err := db.Tables.Tunnel.Plan(t.Context(), rows)
		wantError(t, err, fold.ErrOwned)
		_, err = db.With(s).Tunnel.Plan(t.Context(), rows)
		wantError(t, err, kv.ErrUnsupported)
	})
}
