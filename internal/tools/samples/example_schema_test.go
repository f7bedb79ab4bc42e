package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/netip"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// schemaBucket opens a bucket with nats.go alone, as another client would.
func schemaBucket(ctx context.Context, nc *nats.Conn, name string) jetstream.KeyValue {
	js, err := jetstream.New(nc)
	if err != nil {
		log.Fatal(err)
	}
	bucket, err := js.KeyValue(ctx, name)
	if err != nil {
		log.Fatal(err)
	}
	return bucket
}

func Example_schemaKeys() {
	fmt.Println(routesv1fold.RouteKey{Tenant: "acme", Domain: "www.example.com"})
	fmt.Println(manualv1fold.FileKey{Path: "etc/app.conf"})
	fmt.Println(manualv1fold.ListenerKey{Region: "eu-west-1", Port: 443})

	key, err := routesv1fold.ParseRouteKey("route.eu/2Dwest./2A/2Eexample/2Ecom")
	fmt.Println(key.Tenant, key.Domain, err)
	// Output:
	// route.acme.www/2Eexample/2Ecom
	// file.etc.app/2Econf
	// listener.eu-west-1.443
	// eu-west *.example.com <nil>
}

func Example_schemaSites() {
	ctx, nc, dir, stop := sandbox.Start("manual")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, manualv1fold.Manual, fold.Resident(manualv1fold.SiteDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Site.Put(ctx, &manualv1.Site{Host: "Shop.Example.", Path: "/api/"})
	if err != nil {
		log.Fatal(err)
	}
	stored, found, err := db.Tables.Site.Get(ctx, manualv1fold.SiteKey{Host: "SHOP.example", Path: "//api"})
	fmt.Println(stored.GetHost(), stored.GetPath(), found, err)

	for _, site := range []*manualv1.Site{
		{Host: "shop.example", Path: "/"},
		{Host: "*.example", Path: "/api/v1", Allowed: []string{"10.0.0.0/8"}},
	} {
		_, err := db.Tables.Site.Put(ctx, site)
		if err != nil {
			log.Fatal(err)
		}
	}
	for key := range db.Tables.Site.PeekAllByURL("shop.example", "/api/v1/orders") {
		fmt.Println(key.Host, key.Path)
	}
	site, _ := db.Tables.Site.PeekByClient(netip.MustParseAddr("10.1.2.3"))
	fmt.Println(site.GetAllowed())

	_, err = db.Tables.Site.Put(ctx, &manualv1.Site{Host: "shop.example", Path: "/api/*"})
	if rejection, ok := errors.AsType[*fold.Rejection](err); ok {
		fmt.Println(rejection.Code, rejection.Field)
	}
	// Output:
	// shop.example /api true <nil>
	// shop.example /api
	// shop.example /
	// [10.0.0.0/8]
	// KEY_SEGMENT path
}

func Example_schemaValues() {
	ctx, nc, dir, stop := sandbox.Start("manual")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, manualv1fold.Manual)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	bucket := schemaBucket(ctx, nc, "manual")

	_, err = db.Tables.Listener.Put(ctx, &manualv1.Listener{Region: "eu-west-1", Port: 443, Tls: true})
	if err != nil {
		log.Fatal(err)
	}
	entry, err := bucket.Get(ctx, "listener.eu-west-1.443") // with nats.go
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", entry.Value())
	// Output:
	// {"tls":true}
}

func Example_schemaRoutes() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	bucket := schemaBucket(ctx, nc, "edge")
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain, Origin: "10.0.0.7:80", NodeId: "n1"})
	if err != nil {
		log.Fatal(err)
	}

	for row, err := range db.Tables.Route.ListByNode(ctx, "n1") {
		fmt.Println(row.Key.Domain, err)
	}

	_, err = bucket.PutString(ctx, key.String(), "oops") // with nats.go
	if err != nil {
		log.Fatal(err)
	}
	err = db.Sync(ctx)
	if err != nil {
		log.Fatal(err)
	}
	row, _, err := db.Tables.Route.GetRow(ctx, key)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("served:", row.Value.GetOrigin(), "stale:", row.Stale != nil)
	for rejection, err := range db.Tables.Route.Rejected(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(rejection.Key, rejection.Code)
	}
	// Output:
	// shop.example <nil>
	// served: 10.0.0.7:80 stale: true
	// route.acme.shop/2Eexample VALUE_DECODE
}
