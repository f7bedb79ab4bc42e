package fold_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Run a job for a tenant, in one process at a time.
func ExampleDB_Lock() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	tenant := "acme"
	route := &routesv1.Route{Tenant: tenant, Domain: "shop.example", Origin: "web:80"}
	if _, err := db.Tables.Route.Put(ctx, route); err != nil {
		log.Fatal(err)
	}

	err = db.Lock(ctx, "move/"+tenant, 10*time.Second, func(ctx context.Context) error {
		for row, err := range db.Tables.Route.List(ctx, routesv1fold.RouteByTenant(tenant)) {
			if err != nil {
				return err
			}
			row.Value.Origin = "web-2:80"
			if _, err := db.Tables.Route.Update(ctx, row.Value, row.Rev); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	route, _, err = db.Tables.Route.Get(ctx, routesv1fold.RouteKey{Tenant: tenant, Domain: "shop.example"})
	fmt.Println(route.GetOrigin(), err)
	// Output: web-2:80 <nil>
}

// Skip a job that is running already.
func ExampleDB_TryLock() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	tenant := "acme"
	move := func(context.Context) error {
		fmt.Println("moving", tenant)
		return nil
	}
	moveUnlessRunning := func(ctx context.Context) error {
		err := db.TryLock(ctx, "move/"+tenant, 10*time.Second, move)
		if errors.Is(err, fold.ErrTaken) {
			fmt.Println("a move is running already")
			return nil
		}
		return err
	}

	if err := db.Lock(ctx, "move/"+tenant, 10*time.Second, moveUnlessRunning); err != nil {
		log.Fatal(err)
	}
	if err := moveUnlessRunning(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// a move is running already
	// moving acme
}
