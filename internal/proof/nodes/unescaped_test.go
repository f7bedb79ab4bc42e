package nodes

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
)

func TestDeleteUnderAnUnescapedKeyIsReported(t *testing.T) {
	for _, c := range []struct {
		tenant, domain, deleted string
		want                    int
	}{
		{"amazon", "shop", "route.amazon.shop", 1},
		{"acme-corp", "shop", "route.acme-corp.shop", 1},
		{"acme", "shop.example.com", "route.acme.shop.example.com", 1},
		{"user_1", "shop", "route.user_1.shop", 1},
		{"xyz-corp", "shop", "route.xyz-corp.shop", 1},
		{"amazon", "shop", "route.amazon.other", 0},
		{"acme", "shop", "route.acme.shop", 0},
	} {
		var log keptLog
		bucket := kvtest.NewLog(kvtest.Options{Bucket: "edge"})
		db := foldtest.Open(t, routesv1fold.Edge, onBucket(bucket), log.option())
		testkit.Value(db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: c.tenant, Domain: c.domain}))

		for _, purge := range []bool{true, false} {
			testkit.Value(bucket.Delete(t.Context(), c.deleted, kv.DeleteOptions{Purge: purge}))
			testkit.Must(t, db.Sync(t.Context()))
		}
		testkit.Must(t, db.Close())

		rowKey := routesv1fold.RouteKey{Tenant: c.tenant, Domain: c.domain}.String()
		if got := log.count("row_key=" + rowKey); got != c.want {
			t.Errorf("deleting %s twice gives %d warnings about %s, want %d", c.deleted, got, rowKey, c.want)
		}
	}
}

func TestMissedDeleteIsFoundAmongDeletesOfAbsentRows(t *testing.T) {
	var log keptLog
	bucket := kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	db := foldtest.Open(t, routesv1fold.Edge, onBucket(bucket), log.option())
	testkit.Value(db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: "user_1", Domain: "shop"}))

	var deletes []kv.BatchOp
	for i := range 50 {
		deletes = append(deletes,
			kv.BatchOp{Kind: kv.BatchDelete, Key: fmt.Sprint("route.acme.host", i)},
			kv.BatchOp{Kind: kv.BatchDelete, Key: fmt.Sprint("other.acme-corp.host", i)})
	}
	deletes = append(deletes, kv.BatchOp{Kind: kv.BatchDelete, Key: "route.user_1.shop"})
	testkit.Value(bucket.WriteBatch(t.Context(), kv.Batch{Ops: deletes}))
	testkit.Must(t, db.Sync(t.Context()))
	testkit.Must(t, db.Close())

	if got := log.count("row_key="); got != 1 {
		t.Errorf("got %d warnings of a missed delete, want 1", got)
	}
}

// The key of xyzcorp is spelled like the name xyz-corp.
func TestDeleteThatRemovesARowIsNotReportedAsMissed(t *testing.T) {
	var log keptLog
	db := foldtest.Open(t, routesv1fold.Edge, log.option())
	for _, tenant := range []string{"xyz-corp", "xyzcorp"} {
		testkit.Value(db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: tenant, Domain: "shop"}))
	}

	testkit.Must(t, db.Tables.Route.Delete(t.Context(), routesv1fold.RouteKey{Tenant: "xyzcorp", Domain: "shop"}))
	testkit.Must(t, db.Close())

	if got := log.count("row_key="); got != 0 {
		t.Errorf("got %d warnings of a missed delete, want none", got)
	}
}
