package samples_test

import (
	"context"
	"fmt"
	"log"
	"path/filepath"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// The requests alternate between two nodes.
func Example_adminAPI() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	one, two := adminOpen(ctx, nc, filepath.Join(dir, "one")), adminOpen(ctx, nc, filepath.Join(dir, "two"))
	defer one.db.Close()
	defer two.db.Close()
	for _, id := range []string{"acme", "globex"} {
		if _, err := one.db.Tables.Tenant.Create(ctx, &adminv1.Tenant{Id: id}); err != nil {
			log.Fatal(err)
		}
		for _, name := range []string{"shop", "blog", "docs"} {
			one.call(ctx, "POST", "/tenants/"+id+"/apps/"+name, "", "web:80")
		}
	}

	names, token := two.page(ctx, "/tenants/acme/apps?size=2")
	fmt.Println("page 1:", names)
	names, next := one.page(ctx, "/tenants/acme/apps?size=2&page="+token)
	fmt.Printf("page 2: %v, next: %q\n", names, next)
	fmt.Println("acme's token for globex:", two.call(ctx, "GET", "/tenants/globex/apps?page="+token, "", "").Code)

	const shop = "/tenants/acme/apps/shop"
	key := adminv1fold.AppKey{Tenant: "acme", Name: "shop"}
	if err := one.addNewerField(ctx, key); err != nil {
		log.Fatal(err)
	}
	etag := one.call(ctx, "GET", shop, "", "").Header().Get("ETag")
	if err := one.markHealthy(ctx, key); err != nil {
		log.Fatal(err)
	}
	fmt.Println("Ann's PUT, after a status write:", two.call(ctx, "PUT", shop, etag, "ann:80").Code)
	fmt.Println("Bob's PUT, with the same ETag:", one.call(ctx, "PUT", shop, etag, "bob:80").Code)
	app, _, err := one.db.Tables.App.Get(ctx, key)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("origin:", app.GetSpec().GetOrigin(), "healthy:", app.GetHealthy())
	fmt.Println("the newer field is kept:", len(app.GetSpec().ProtoReflect().GetUnknown()) > 0)

	fmt.Println("DELETE acme:", one.call(ctx, "DELETE", "/tenants/acme", "", "").Code)
	fmt.Println("POST an app:", two.call(ctx, "POST", "/tenants/acme/apps/late", "", "web:80").Code)
	controlling, resign := context.WithCancel(ctx)
	resigned := make(chan error)
	go func() { resigned <- two.control(controlling) }()
	sandbox.Await(ctx, func() bool {
		tenant, _, err := one.db.Tables.Tenant.Get(ctx, adminv1fold.TenantKey{ID: "acme"})
		if err != nil {
			log.Fatal(err)
		}
		return tenant.GetEmptied()
	})
	resign()
	<-resigned
	for _, id := range []string{"acme", "globex"} {
		n, err := one.db.Tables.App.Count(ctx, adminv1fold.AppByTenant(id))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("apps of", id+":", n)
	}
	// Output:
	// page 1: [docs blog]
	// page 2: [shop], next: ""
	// acme's token for globex: 400
	// Ann's PUT, after a status write: 200
	// Bob's PUT, with the same ETag: 412
	// origin: ann:80 healthy: true
	// the newer field is kept: true
	// DELETE acme: 202
	// POST an app: 404
	// apps of acme: 0
	// apps of globex: 3
}

// List the newest rows of a tenant.
func Example_schemaOrder() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	db := adminOpen(ctx, nc, dir).db
	defer db.Close()
	for i, name := range []string{"shop", "blog", "docs"} {
		app := &adminv1.App{Tenant: "acme", Name: name, CreatedAt: &timestamppb.Timestamp{Seconds: int64(i)}}
		if _, err := db.Tables.App.Put(ctx, app); err != nil {
			log.Fatal(err)
		}
	}

	for row, err := range db.Tables.App.ListByCreated(ctx, "acme", fold.Reverse(), fold.Limit(2)) {
		fmt.Println(row.Key.Name, err)
	}
	// Output:
	// docs <nil>
	// blog <nil>
}
