package fold_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"sync"

	"github.com/typedfold/fold"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Count the domains of each tenant.
func ExampleFollow() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	if err := openWithDomain(ctx, nc, dir).Close(); err != nil { // an earlier run leaves one row on disk
		log.Fatal(err)
	}

	var mu sync.Mutex
	tenantOf := map[domainsv1fold.DomainKey]string{}
	count := map[string]int{} // by tenant
	apply := func(_ context.Context, c fold.Changes) error {
		mu.Lock()
		defer mu.Unlock()
		for _, e := range fold.Events(c, domainsv1fold.DomainDesc) {
			if old, ok := tenantOf[e.Key]; ok { // take back what this key has added
				count[old]--
				delete(tenantOf, e.Key)
			}
			if e.New != nil { // nil means that the row is gone
				tenantOf[e.Key] = e.New.GetTenant()
				count[e.New.GetTenant()]++
			}
		}
		return nil
	}
	db, err := fold.Open(ctx, nc, dir, domainsv1fold.Edge, fold.Follow(apply, domainsv1fold.DomainDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Domain.Put(ctx, &domainsv1.Domain{Host: "blog.example", Tenant: "acme"})
	mu.Lock()
	fmt.Println(count, err)
	mu.Unlock()
	// Output: map[acme:2] <nil>
}

// Follow routes and their backends, and join them at each lookup.
func ExampleFollow_severalTables() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	var mu sync.RWMutex
	backendOf := map[string]string{} // by host
	urlOf := map[string]string{}     // by backend
	apply := func(_ context.Context, c fold.Changes) error {
		mu.Lock()
		defer mu.Unlock()
		for _, e := range fold.Events(c, lbv1fold.RouteDesc) {
			if e.New == nil {
				delete(backendOf, e.Key.Host)
			} else {
				backendOf[e.Key.Host] = e.New.GetBackend()
			}
		}
		for _, e := range fold.Events(c, lbv1fold.BackendDesc) {
			if e.New == nil {
				delete(urlOf, e.Key.Name)
			} else {
				urlOf[e.Key.Name] = e.New.GetUrl()
			}
		}
		return nil
	}
	lookup := func(host string) (string, bool) {
		mu.RLock()
		defer mu.RUnlock()
		backend, ok := backendOf[host]
		if !ok {
			return "", false
		}
		target, ok := urlOf[backend]
		return target, ok
	}
	db, err := fold.Open(ctx, nc, dir, lbv1fold.Edge, fold.Follow(apply, lbv1fold.RouteDesc, lbv1fold.BackendDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	if _, err := db.Tables.Route.Put(ctx, &lbv1.Route{Host: "shop.example", Backend: "web"}); err != nil {
		log.Fatal(err)
	}
	if _, err := db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web", Url: "http://web:80"}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(lookup("shop.example"))
	// Output: http://web:80 true
}

// Refuse a backend whose URL can't be parsed, and keep its last good one.
func ExampleReject() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	var mu sync.Mutex
	targets := map[string]*url.URL{}
	apply := func(_ context.Context, c fold.Changes) error {
		mu.Lock()
		defer mu.Unlock()
		var bad []error
		for _, e := range fold.Events(c, lbv1fold.BackendDesc) {
			if e.New == nil {
				delete(targets, e.Key.Name)
				continue
			}
			target, err := url.Parse(e.New.GetUrl())
			if err != nil {
				bad = append(bad, fold.Reject(e, err))
				continue
			}
			targets[e.Key.Name] = target
		}
		return errors.Join(bad...)
	}
	db, err := fold.Open(ctx, nc, dir, lbv1fold.Edge, fold.Follow(apply, lbv1fold.BackendDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web", Url: "http://web:80"}); err != nil {
		log.Fatal(err)
	}

	_, err = db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web", Url: "://web"})
	if rejection, ok := errors.AsType[*fold.Rejection](err); ok {
		fmt.Println(rejection.Code, rejection.Err)
	}
	mu.Lock()
	fmt.Println(targets["web"])
	mu.Unlock()
	// Output:
	// HOOK parse "://web": missing protocol scheme
	// http://web:80
}
