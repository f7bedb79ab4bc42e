package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/natskv"
)

// Read a listing a page at a time.
func Example_readingPages() {
	ctx, db, stop := readWriteOpen() // acme has blog.example and shop.example
	defer stop()

	printPage := func(token string) (next string) {
		for row, err := range db.Tables.Route.List(ctx, routesv1fold.RouteByTenant("acme"), fold.Limit(1), fold.Page(token, &next)) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println(row.Key.Domain)
		}
		return next
	}
	token := printPage("")
	token = printPage(token)
	fmt.Println("more:", token != "")
	// Output:
	// blog.example
	// shop.example
	// more: false
}

// Read a unique index from memory.
func Example_readingPeekBy() {
	ctx, db, stop := readWriteOpen(fold.Resident(routesv1fold.RouteDesc))
	defer stop()
	fingerprint := []byte{0xca, 0xfe}
	for _, domain := range []string{"shop.example", "blog.example"} {
		_, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: domain, Cert: fingerprint})
		route, ok := db.Tables.Route.PeekByCert(fingerprint)
		fmt.Printf("%q %t, refused: %t\n", route.GetDomain(), ok, errors.Is(err, fold.ErrDuplicate))
	}
	// Output:
	// "shop.example" true, refused: false
	// "shop.example" true, refused: true
}

// Handle a value that is taken.
func Example_schemaUniqueValues() {
	ctx, db, stop := readWriteOpen()
	defer stop()
	for _, domain := range []string{"api.example", "www.example"} {
		route := &routesv1.Route{Tenant: "acme", Domain: domain, Cert: []byte{0xca, 0xfe}}
		_, err := db.Tables.Route.Create(ctx, route)
		if errors.Is(err, fold.ErrDuplicate) {
			fmt.Println("another route has this certificate")
		}
	}
	// Output:
	// another route has this certificate
}

// List rows from memory.
func Example_readingPeekAll() {
	ctx, db, stop := readWriteOpen(fold.Resident(routesv1fold.RouteDesc))
	defer stop()
	for domain, node := range map[string]string{"shop.example": "n1", "blog.example": "n2"} {
		route := &routesv1.Route{Tenant: "acme", Domain: domain, NodeId: node}
		if _, err := db.Tables.Route.Put(ctx, route); err != nil {
			log.Fatal(err)
		}
	}
	for key, route := range db.Tables.Route.PeekAll(routesv1fold.RouteByTenant("acme")) {
		fmt.Println(key.Domain, "is on", route.GetNodeId())
	}
	for key := range db.Tables.Route.PeekAllByNode("n1") {
		fmt.Println("n1 serves", key.Domain)
	}
	// Output:
	// blog.example is on n2
	// shop.example is on n1
	// n1 serves shop.example
}

// Follow the routes of one tenant.
func Example_readingScope() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	scope := fold.Scope(routesv1fold.RouteByTenant("acme").String())
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, scope)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, tenant := range []string{"globex", "acme"} {
		if _, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: tenant, Domain: tenant + ".example"}); err != nil {
			log.Fatal(err)
		}
	}
	for key, err := range db.Tables.Route.Keys(ctx, routesv1fold.RouteAll()) {
		fmt.Println(key.Domain, err)
	}
	// Output:
	// acme.example <nil>
}

// Run a controller for one tenant, under an election of its own.
func Example_scopedController() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	tenant := "acme"
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Scope(routesv1fold.RouteByTenant(tenant).String()))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: tenant, Domain: "shop.example"}); err != nil {
		log.Fatal(err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	check := func(_ context.Context, key routesv1fold.RouteKey, _ *routesv1.Route) error {
		fmt.Println("checking", key.Domain)
		cancel()
		return nil
	}

	err = db.Elect(ctx, "probe/"+tenant, 10*time.Second, func(ctx context.Context) error {
		return db.Tables.Route.Reconcile(ctx, check)
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: checking shop.example
}

// Put, create and delete a row.
func Example_writersPut() {
	ctx, db, stop := readWriteOpen() // acme has blog.example and shop.example
	defer stop()

	route := &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"}
	_, err := db.Tables.Route.Put(ctx, route)
	fmt.Println("put:", err)
	_, err = db.Tables.Route.Create(ctx, route)
	fmt.Println("create conflicts:", errors.Is(err, fold.ErrConflict))
	err = db.Tables.Route.Delete(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"})
	fmt.Println("delete:", err)
	// Output:
	// put: <nil>
	// create conflicts: true
	// delete: <nil>
}

// Let Mutate create a row.
func Example_writersAbsent() {
	ctx, db, stop := readWriteOpen() // acme has blog.example and shop.example
	defer stop()

	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "new.example"}
	_, err := db.Tables.Route.Mutate(ctx, key, func(route *routesv1.Route, exists bool) (*routesv1.Route, error) {
		if !exists {
			route.Tenant, route.Domain = key.Tenant, key.Domain
		}
		route.Weight += 10
		return route, nil
	})
	if err != nil {
		log.Fatal(err)
	}
	route, ok, err := db.Tables.Route.Get(ctx, key)
	fmt.Println(route.GetWeight(), ok, err)
	// Output:
	// 10 true <nil>
}

// Make a list of routes the only ones of a tenant.
func Example_writersPlan() {
	ctx, db, stop := readWriteOpen() // acme has blog.example and shop.example
	defer stop()

	want := []*routesv1.Route{
		{Tenant: "acme", Domain: "shop.example", Origin: "web:8080"},
		{Tenant: "acme", Domain: "docs.example", Origin: "web:80"},
	}
	plan, err := db.Tables.Route.Plan(ctx, want, routesv1fold.RouteByTenant("acme"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("add", plan.Added, "change", plan.Changed, "delete", plan.Deleted)
	_, err = plan.Apply(ctx) // returns once reads on this node see the changes
	fmt.Println(err)
	// Output:
	// add 1 change 1 delete 1
	// <nil>
}

// Write without a store.
func Example_writersWithoutFold() {
	ctx, nc, _, stop := sandbox.Start("edge")
	defer stop()

	js, err := jetstream.New(nc)
	if err != nil {
		log.Fatal(err)
	}
	bucket, err := natskv.Bind(ctx, js, "edge", natskv.BucketConfig{})
	if err != nil {
		log.Fatal(err)
	}
	routes := routesv1fold.NewRouteWriter(bucket)
	rev, err := routes.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"})
	fmt.Println("revision", rev.Seq(), err)
	// Output:
	// revision 1 <nil>
}

// Lock out the holder of an earlier token.
func Example_writersFence() {
	ctx, db, stop := readWriteOpen()
	defer stop()
	if _, err := db.Fence(ctx, ""); err != nil {
		log.Fatal(err)
	}

	if _, err := db.Fence(ctx, "gen-2"); err != nil {
		log.Fatal(err)
	}
	route := &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: "web:80"}
	_, err := db.With(fold.WithFencingToken("gen-1")).Route.Put(ctx, route)
	fmt.Println("gen-1 is refused:", errors.Is(err, fold.ErrFencedOut))
	_, err = db.With(fold.WithFencingToken("gen-2")).Route.Put(ctx, route)
	fmt.Println("gen-2:", err)
	// Output:
	// gen-1 is refused: true
	// gen-2: <nil>
}

// Write a status back from Reconcile, while one of the rows is deleted.
func Example_writersStatus() {
	ctx, db, stop := readWriteOpen()
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	probe := func(_ context.Context, route *routesv1.Route) bool {
		if route.GetDomain() == "blog.example" { // somebody deletes this row during the call
			if err := db.Tables.Route.Delete(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "blog.example"}); err != nil {
				log.Fatal(err)
			}
		}
		return true
	}
	printRoutes := func(ctx context.Context) error {
		defer cancel() // this example ends here
		for row, err := range db.Tables.Route.List(ctx, routesv1fold.RouteAll()) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println(row.Key.Domain, "healthy:", row.Value.GetHealthy())
		}
		return nil
	}

	errSkip := errors.New("nothing to write")
	check := func(ctx context.Context, key routesv1fold.RouteKey, route *routesv1.Route) error {
		if route == nil {
			return nil
		}
		healthy := probe(ctx, route)
		_, err := db.Tables.Route.Mutate(ctx, key, func(now *routesv1.Route, exists bool) (*routesv1.Route, error) {
			if !exists || now.GetOrigin() != route.GetOrigin() || now.GetHealthy() == healthy {
				return nil, errSkip
			}
			now.Healthy = healthy
			return now, nil
		})
		if errors.Is(err, errSkip) {
			return nil // a delete or a change causes another call
		}
		return err
	}
	err := db.Elect(ctx, "health", 10*time.Second, func(ctx context.Context) error {
		return db.Tables.Route.Reconcile(ctx, check, fold.AfterFirstPass(printRoutes))
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}

	ctx = context.WithoutCancel(ctx)
	plan, err := db.Tables.Route.Plan(ctx, []*routesv1.Route{{Tenant: "acme", Domain: "shop.example", Origin: "10.0.0.8:80"}})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := plan.Apply(ctx); err != nil {
		log.Fatal(err)
	}
	route, _, err := db.Tables.Route.Get(ctx, routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"})
	fmt.Println(route.GetOrigin(), "healthy:", route.GetHealthy(), err)
	// Output:
	// shop.example healthy: true
	// 10.0.0.8:80 healthy: true <nil>
}

// readWriteOpen opens the routes on a new server, and gives acme two of them.
func readWriteOpen(opts ...fold.Option) (context.Context, *fold.DB[routesv1fold.EdgeTables], func()) {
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
