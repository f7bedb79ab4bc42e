package samples_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
)

// The lookup of docs/guides/reading.md finds another node's write, and a miss does not wait out an outage.
func TestLookUpAfterAMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := foldtest.Shared()
		db := foldtest.Start(t, routesv1fold.Edge, shared)
		writer := foldtest.Open(t, routesv1fold.Edge, shared)

		lookUp := func(ctx context.Context, key routesv1fold.RouteKey) (*routesv1.Route, bool, error) {
			if route, ok, err := db.Tables.Route.Get(ctx, key); ok || err != nil {
				return route, ok, err
			}
			ctx, cancel := context.WithTimeout(ctx, time.Second) // Sync waits while NATS is down
			defer cancel()
			if err := db.Sync(ctx); err != nil {
				return nil, false, err
			}
			return db.Tables.Route.Get(ctx, key)
		}

		request, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
		_, err := writer.Tables.Route.Put(request, &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain})
		if err != nil {
			t.Fatal(err)
		}
		if _, ok, err := lookUp(request, key); !ok {
			t.Fatalf("got no route and the error %v, want the other node's route", err)
		}

		db.CutOff()
		key.Domain = "absent.example"
		if _, _, err := lookUp(request, key); err == nil || request.Err() != nil {
			t.Errorf("got %v with the request at %v, want an error before the request ends", err, request.Err())
		}
	})
}
