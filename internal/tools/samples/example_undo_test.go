package samples_test

import (
	"fmt"
	"log"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_undo() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Journal(7*24*time.Hour, 512<<20))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, origin := range []string{"10.0.0.7:80", "10.6.6.6:80"} {
		if _, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: origin}); err != nil {
			log.Fatal(err)
		}
	}

	acme := routesv1fold.RouteByTenant("acme")
	for change, err := range db.Tables.Route.Log(ctx, acme, time.Time{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d %s: %q to %q\n", change.Revision, change.Key.Domain, change.Old.GetOrigin(), change.New.GetOrigin())
	}
	result, err := db.Tables.Route.Revert(ctx, acme, fold.RevertOptions{ToRevision: 1})
	fmt.Println("restored:", len(result.Restored), err)
	// Output:
	// 1 shop.example: "" to "10.0.0.7:80"
	// 2 shop.example: "10.0.0.7:80" to "10.6.6.6:80"
	// restored: 1 <nil>
}
