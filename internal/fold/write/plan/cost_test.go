package plan_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are in synctest bubbles.

func TestOneRowTakesThreeRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 10 * time.Millisecond
		log, w := inMemory()
		testkit.Value(w.Put(t.Context(), routes(1, 2, "reads the fence record")[0]))
		for _, at := range []kvtest.Point{kvtest.PointInfo, kvtest.PointRead, kvtest.PointWrite} {
			log.Inject(kvtest.Fault{At: at, Times: 1000, Delay: roundTrip})
		}
		for _, origin := range []string{"added", "changed"} {
			began := time.Now()
			testkit.Value(testkit.Value(w.Plan(t.Context(), routes(0, 1, origin))).Apply(t.Context()))
			if got := int(time.Since(began) / roundTrip); got != 3 {
				t.Errorf("the row was %s in %d round trips, want 3", origin, got)
			}
		}
	})
}

// A caller that finds no revision after Plan.Log takes the plan's unchanged rows to be current.
func TestOneRowThatChangesBeforeTheLogIsReadIsNotUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := inMemory()
		key := testkit.Value(w.Put(t.Context(), routes(0, 1, "a")[0])).KeyString()
		log.Inject(kvtest.Fault{At: kvtest.PointInfo, Do: func(log *kvtest.Log) {
			time.Sleep(time.Second)
			log.Remove(key)
		}})
		if p := testkit.Value(w.Plan(t.Context(), routes(0, 1, "a"))); p.Added != 1 {
			t.Errorf("the plan adds %d rows and leaves %d, want 1 and 0", p.Added, p.Unchanged)
		}
	})
}

func withCert(domain, cert string) []*routesv1.Route {
	return []*routesv1.Route{{Tenant: "acme", Domain: domain, Cert: []byte(cert)}}
}

// uniqueWorld has a node and another writer. The row "rival" has the value "taken".
type uniqueWorld struct {
	t     *testing.T
	log   *kvtest.Log
	node  routesv1fold.RouteReadWriter
	other routesv1fold.RouteWriter
}

func withUniqueWorld(t *testing.T, test func(uniqueWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := uniqueWorld{t: t}
		w.log, w.other = inMemory()
		sameBucket := func(c *fold.Config) {
			c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return w.log, nil }
		}
		w.node = foldtest.Start(t, routesv1fold.Edge, sameBucket).Tables.Route
		testkit.Value(w.node.Put(t.Context(), withCert("rival", "taken")[0]))
		test(w)
	})
}

// deafen keeps the node's watch from reporting anything for a minute.
func (w uniqueWorld) deafen() {
	synctest.Wait()
	w.log.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: time.Minute})
	w.log.Set("other", "ends the call of Next that is under way")
	time.Sleep(time.Second)
}

func (w uniqueWorld) wantPlan(cert string, want error, wantListing bool) {
	w.t.Helper()
	before := w.log.Calls(kvtest.PointList)
	_, err := w.node.Plan(w.t.Context(), withCert("new", cert))
	wantError(w.t, err, want)
	if listed := w.log.Calls(kvtest.PointList) > before; listed != wantListing {
		w.t.Errorf("the plan of %q has listed the bucket: %t, want %t", cert, listed, wantListing)
	}
}

func TestANodeChecksUniqueValuesWithoutAListing(t *testing.T) {
	withUniqueWorld(t, func(w uniqueWorld) {
		w.wantPlan("free", nil, false)
		w.wantPlan("taken", fold.ErrDuplicate, false)

		testkit.Value(w.other.Put(w.t.Context(), withCert("rival", "just taken")[0]))
		w.wantPlan("just taken", fold.ErrDuplicate, false)
		w.wantPlan("taken", nil, false)
	})
}

func TestANodeThatIsBehindListsTheUniqueValues(t *testing.T) {
	withUniqueWorld(t, func(w uniqueWorld) {
		w.deafen()
		testkit.Value(w.other.Put(w.t.Context(), withCert("rival", "unseen")[0]))
		w.wantPlan("unseen", fold.ErrDuplicate, true)
	})
}

func TestANodeListsTheUniqueValuesOfARestoredBucket(t *testing.T) {
	withUniqueWorld(t, func(w uniqueWorld) {
		backup := w.log.Bounds().Last
		testkit.Must(w.t, w.node.Delete(w.t.Context(), routesv1fold.RouteKey{Tenant: "acme", Domain: "rival"}))
		w.deafen()
		w.log.Rewind(backup)
		w.wantPlan("taken", fold.ErrDuplicate, true)
		w.wantPlan("free", fold.ErrNotWritten, true)
	})
}

func TestManyPrefixesDoNotListTheOtherRows(t *testing.T) {
	const others = 16_000
	nc := testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)
	ctx, js := testkit.Context(t), testkit.Value(jetstream.New(nc))
	w := routesv1fold.NewRouteWriter(testkit.Value(natskv.Open(ctx, js, "edge", natskv.BucketConfig{})))
	testkit.Value(testkit.Value(w.Plan(ctx, routes(0, others, "a"))).Apply(ctx))

	for _, tenants := range []int{65, 300} {
		var prefixes []routesv1fold.RoutePrefix
		for i := range tenants {
			row := &routesv1.Route{Tenant: fmt.Sprint("t", i), Domain: "d"}
			testkit.Value(w.Put(ctx, row))
			prefixes = append(prefixes, routesv1fold.RouteByTenant(row.Tenant))
		}
		before := nc.Stats().InMsgs
		p := testkit.Value(w.Plan(ctx, nil, prefixes...))
		if received := nc.Stats().InMsgs - before; p.Deleted != tenants || received > others/10 {
			t.Errorf("the plan deletes %d rows and has received %d messages, want %d rows and about as many messages",
				p.Deleted, received, tenants)
		}
	}
}
