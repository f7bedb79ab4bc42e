package fold_test

import (
	"fmt"
	"log"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/fleet"
)

// Join the fleet, and wait until all of its nodes in one region serve a write.
func ExampleJoin() {
	ctx, nc, dir, stop := sandbox.Start("edge") // a NATS server with this bucket, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge,
		fold.Join("edge-1", map[string]string{"region": "eu"}),
		fold.ForgetAfter(2*time.Minute),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	sandbox.Await(ctx, func() bool { return !db.Status().Fleet.Heartbeat.IsZero() }) // on a slow link, Open can return before the node has joined
	if _, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example"}); err != nil {
		log.Fatal(err)
	}

	js, err := jetstream.New(nc)
	if err != nil {
		log.Fatal(err)
	}
	nodes, err := fleet.Open(ctx, js, "edge")
	if err != nil {
		log.Fatal(err)
	}
	report, err := nodes.WaitAll(ctx, fleet.Where("region", "eu")) // it waits until ctx ends
	if err != nil {
		log.Fatal(err)
	}
	for _, node := range report.Applied {
		fmt.Println(node.Name, "serves revision", report.Head)
	}
	// Output: edge-1 serves revision 1
}
