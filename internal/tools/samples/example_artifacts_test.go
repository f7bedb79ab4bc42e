package samples_test

import (
	"fmt"
	"log"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_artifactsInNATS() {
	ctx, nc, data, stop := sandbox.Start("edge")
	defer stop()

	db, err := fold.Open(ctx, nc, data, routesv1fold.Edge, fold.Artifacts())
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop", Origin: "shop:80"})
	fmt.Println(err)
	// Output: <nil>
}
