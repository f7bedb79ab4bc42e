package fold_test

import (
	"fmt"
	"log"
	"sync/atomic"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// A host such as a proxy sets up its new configuration before it ends the old one, and can check one without using it.
func ExampleOverlap() {
	ctx, nc, dir, stop := sandbox.Start("edge") // a NATS server with this bucket, and an empty directory
	defer stop()

	var current atomic.Pointer[fold.DB[routesv1fold.EdgeTables]]
	load := func(onlyCheck bool) error {
		db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Overlap())
		if err != nil {
			return err // the old DB goes on
		}
		if onlyCheck { // usually in a second process
			return db.Close()
		}
		if old := current.Swap(db); old != nil {
			return old.Close() // a real host first waits for the requests that use it
		}
		return nil
	}

	if err := load(false); err != nil {
		log.Fatal(err)
	}
	defer func() { _ = current.Load().Close() }()

	route := &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"}
	if _, err := current.Load().Tables.Route.Put(ctx, route); err != nil {
		log.Fatal(err)
	}

	fmt.Println("check:", load(true))
	fmt.Println("reload:", load(false))
	fmt.Println(current.Load().Tables.Route.Count(ctx, routesv1fold.RouteAll()))
	// Output:
	// check: <nil>
	// reload: <nil>
	// 1 <nil>
}
