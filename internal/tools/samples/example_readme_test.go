package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_readme() {
	ctx, server, dir, stop := sandbox.Start()
	defer stop()
	url := server.ConnectedUrl()

	nc, err := fold.Connect(ctx, url) // or the connection that your program already has
	if err != nil {
		log.Fatal(err)
	}
	defer nc.Close()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.CreateBucket(fold.BucketConfig{}), fold.Join("", nil))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	routes := db.Tables.Route
	_, err = routes.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}

	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	route, ok, err := routes.Get(ctx, key) // RouteTable.Get reads this node's disk
	fmt.Println(route.GetOrigin(), ok, err)

	for _, key := range []routesv1fold.RouteKey{key, {Tenant: "acme", Domain: "absent.example"}} {
		_, err = routes.Mutate(ctx, key, func(r *routesv1.Route, exists bool) (*routesv1.Route, error) {
			if !exists {
				return nil, errors.New("no such route")
			}
			r.Origin = "web-2:80"
			return r, nil
		})
		fmt.Println(key.Domain, err)
	}
	// Output:
	// web:80 true <nil>
	// shop.example <nil>
	// absent.example no such route
}

func Example_readmeFollow() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	apply := func(ctx context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, routesv1fold.RouteDesc) {
			fmt.Println(e.Op, e.Key.Domain, e.New.GetOrigin()) // e.New is nil if the row is gone
		}
		return nil
	}
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Follow(apply, routesv1fold.RouteDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}
	// Output: put shop.example web:80
}
