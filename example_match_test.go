package fold_test

import (
	"fmt"
	"log"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Find the most specific route for a request's Host header.
func Example_longestMatch() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Resident(routesv1fold.RouteDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, domain := range []string{"*.shop.example", "api.shop.example"} {
		_, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: domain})
		if err != nil {
			log.Fatal(err)
		}
	}

	for _, host := range []string{"API.shop.example:443", "a.b.shop.example", "shop.example"} {
		route, ok := db.Tables.Route.PeekByHost(host)
		fmt.Printf("%s: %q %t\n", host, route.GetDomain(), ok)
	}
	// Output:
	// API.shop.example:443: "api.shop.example" true
	// a.b.shop.example: "*.shop.example" true
	// shop.example: "" false
}
