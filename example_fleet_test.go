package fold_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	accessv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1/accessv1fold"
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

// Accept an API key only while no revocation can have passed this node by.
func ExampleStrictReadiness() {
	ctx, nc, dir, stop := sandbox.Start("access") // a NATS server with this bucket, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, accessv1fold.Access,
		fold.Join("", nil), // under the host's name; give names if processes share a host
		fold.StrictReadiness(),
		fold.ForgetAfter(time.Minute), // so that a dead node does not fail every wait
	)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	lookUp := func(id string) (*accessv1.Credential, bool, error) {
		if err := db.Ready(); err != nil {
			return nil, false, err // answer with 503
		}
		return db.Tables.Credential.Get(ctx, accessv1fold.CredentialKey{ID: id})
	}

	if _, err := db.Tables.Credential.Put(ctx, &accessv1.Credential{Id: "k1"}); err != nil {
		log.Fatal(err)
	}
	sandbox.Await(ctx, func() bool { return db.Ready() == nil }) // Open can return before the node is ready
	_, found, err := lookUp("k1")
	fmt.Println(found, err)
	// Output: true <nil>
}

// Serve probes, metrics and a status page, and read the same status in the program.
func ExampleDB_Handler() {
	ctx, nc, dir, stop := sandbox.Start("edge") // a NATS server with this bucket, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	admin := httptest.NewServer(db.Handler()) // in production, an http.Server on an internal address
	defer admin.Close()

	for _, path := range []string{"/livez", "/readyz", "/metrics"} {
		resp, err := http.Get(admin.URL + path)
		if err != nil {
			log.Fatal(err)
		}
		resp.Body.Close()
		fmt.Println(path, resp.Status)
	}

	status := db.Status()
	fmt.Println(status.Bucket, "is", status.State)
	fmt.Println("strict check:", status.Ready())
	// Output:
	// /livez 200 OK
	// /readyz 200 OK
	// /metrics 200 OK
	// edge is live
	// strict check: <nil>
}
