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

// Follow a bucket with a hook, write a row, and read it.
func Example() {
	ctx, nc, dir, stop := sandbox.Start() // a NATS server, and an empty directory
	defer stop()

	// apply gets the stored rows, and then each change.
	apply := func(ctx context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, routesv1fold.RouteDesc) {
			fmt.Println(e.Op, e.Key.Domain, e.New.GetOrigin()) // e.New is nil if the row is gone
		}
		return nil
	}
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge,
		fold.Follow(apply, routesv1fold.RouteDesc), fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}
	route, ok, err := db.Tables.Route.Get(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}) // from this node's disk
	fmt.Println(route.GetOrigin(), ok, err)
	// Output:
	// put shop.example web:80
	// web:80 true <nil>
}

// Open the tables of a bucket, write a row, and read it from the local store.
func ExampleOpen() {
	ctx, nc, dir, stop := sandbox.Start() // a NATS server, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	route, ok, err := db.Tables.Route.Get(ctx, key)
	fmt.Println(route.GetOrigin(), ok, err)
	// Output:
	// web:80 true <nil>
}

// Read a row locally, and change it with compare-and-swap.
func Example_readAndWrite() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	route, ok, err := db.Tables.Route.Get(ctx, key) // a local read, which works while NATS is down
	fmt.Println(route.GetDomain(), ok, err)

	move := func(r *routesv1.Route, exists bool) (*routesv1.Route, error) {
		if !exists {
			return nil, errors.New("no such route")
		}
		r.Origin = "web-2:80"
		return r, nil
	}
	_, err = db.Tables.Route.Mutate(ctx, key, move) // compare-and-swap, retried after a conflict
	fmt.Println(err)
	// Output:
	// shop.example true <nil>
	// <nil>
}

// List the rows under a key prefix.
func Example_list() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	for row, err := range db.Tables.Route.List(ctx, routesv1fold.RouteByTenant("acme")) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(row.Key.Domain, row.Value.GetOrigin())
	}
	// Output:
	// blog.example web:80
	// shop.example web:80
}

// Keep a table in memory, and read it with Peek.
func ExampleResident() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Resident(routesv1fold.RouteDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}

	route, ok := db.Tables.Route.Peek(routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"})
	fmt.Println(route.GetOrigin(), ok)
	// Output:
	// web:80 true
}

// Write a row only if nobody has changed it since it was read.
func Example_update() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	row, ok, err := db.Tables.Route.GetRow(ctx, key)
	if err != nil || !ok {
		log.Fatal(ok, err)
	}
	row.Value.Origin = "web:8080"
	_, err = db.Tables.Route.Update(ctx, row.Value, row.Rev)
	fmt.Println("first:", err)
	_, err = db.Tables.Route.Update(ctx, row.Value, row.Rev) // row.Rev is out of date now
	fmt.Println("second conflicts:", errors.Is(err, fold.ErrConflict))
	// Output:
	// first: <nil>
	// second conflicts: true
}

// Change one field of a row. Skip the write if the row is absent, or needs no change.
func Example_mutate() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	errSkip := errors.New("nothing to do")
	enable := func(route *routesv1.Route, exists bool) (*routesv1.Route, error) {
		if !exists || route.GetEnabled() {
			return nil, errSkip
		}
		route.Enabled = true
		return route, nil
	}
	for _, domain := range []string{"shop.example", "shop.example", "absent.example"} {
		_, err := db.Tables.Route.Mutate(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: domain}, enable)
		fmt.Println(domain, err)
	}
	// Output:
	// shop.example <nil>
	// shop.example nothing to do
	// absent.example nothing to do
}

// Move a domain from one tenant to another atomically.
func ExampleDB_NewBatch() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	routes := db.Tables.Route
	row, ok, err := routes.GetRow(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"})
	if err != nil || !ok {
		log.Fatal(ok, err)
	}
	batch := db.NewBatch()
	routes.DeleteIn(batch, row.Key, fold.At(row.Rev))
	row.Value.Tenant = "globex"
	routes.CreateIn(batch, row.Value)
	if err := batch.Commit(ctx); err != nil {
		log.Fatal(err)
	}
	for key, err := range routes.Keys(ctx, routesv1fold.RouteAll()) {
		fmt.Println(key.Tenant, key.Domain, err)
	}
	// Output:
	// acme blog.example <nil>
	// globex shop.example <nil>
}

// Read from a snapshot, which later writes do not change.
func ExampleDB_At() {
	ctx, db, stop := rowsOpen() // acme has blog.example and shop.example
	defer stop()

	snapshot, err := db.Snapshot()
	if err != nil {
		log.Fatal(err)
	}
	defer snapshot.Close()

	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	if err := db.Tables.Route.Delete(ctx, key); err != nil {
		log.Fatal(err)
	}
	fmt.Println(db.At(snapshot).Route.Has(ctx, key))
	fmt.Println(db.Tables.Route.Has(ctx, key))
	// Output:
	// true <nil>
	// false <nil>
}

// A job that changes every row. It acts on no old rows, and brings no deleted row back.
func ExampleDB_Sync_job() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain, Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}

	syncCtx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := db.Sync(syncCtx); err != nil {
		log.Fatal(err) // NATS is down, so the rows may be old
	}
	errGone := errors.New("deleted meanwhile")
	for row, err := range db.Tables.Route.List(ctx, routesv1fold.RouteAll()) {
		if err != nil {
			log.Fatal(err)
		}
		_, err = db.Tables.Route.Mutate(ctx, row.Key, func(now *routesv1.Route, exists bool) (*routesv1.Route, error) {
			if !exists {
				return nil, errGone
			}
			now.Origin = "maintenance:80"
			return now, nil
		})
		if err != nil && !errors.Is(err, errGone) {
			log.Fatal(err)
		}
	}
	route, _, err := db.Tables.Route.Get(ctx, key)
	fmt.Println(route.GetOrigin(), err)
	// Output: maintenance:80 <nil>
}

// Find a row that another node has just written.
func ExampleDB_Sync() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir+"/a", routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	otherNode, err := fold.Open(ctx, nc, dir+"/b", routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer otherNode.Close()

	lookUp := func(ctx context.Context, key routesv1fold.RouteKey) (*routesv1.Route, bool, error) {
		if route, ok, err := db.Tables.Route.Get(ctx, key); ok || err != nil {
			return route, ok, err
		}

		// Sync waits while NATS is down, so it needs a deadline. In a request handler, allow about a second.
		syncCtx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := db.Sync(syncCtx); err != nil {
			return nil, false, err
		}
		return db.Tables.Route.Get(ctx, key)
	}
	_, err = otherNode.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	if err != nil {
		log.Fatal(err)
	}
	route, ok, err := lookUp(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"})
	fmt.Println(route.GetOrigin(), ok, err)
	// Output:
	// web:80 true <nil>
}

// rowsOpen opens the routes on a new server, and gives acme two of them.
func rowsOpen(opts ...fold.Option) (context.Context, *fold.DB[routesv1fold.EdgeTables], func()) {
	ctx, nc, dir, stop := sandbox.Start()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, append(opts, fold.CreateBucket(fold.BucketConfig{}))...)
	if err != nil {
		log.Fatal(err)
	}
	for _, domain := range []string{"blog.example", "shop.example"} {
		if _, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: domain, Origin: "web:80"}); err != nil {
			log.Fatal(err)
		}
	}
	return ctx, db, func() {
		defer stop()
		if err := db.Close(); err != nil {
			log.Fatal(err)
		}
	}
}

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
