package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/typedfold/fold"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Real time: only the service that has no tunnel needs Sync, and it gets the same answer after a timeout.
func Example_router() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "web got", r.RequestURI)
	}))
	defer service.Close()
	address := service.Listener.Addr().String()

	create := fold.CreateBucket(fold.BucketConfig{})
	rules, err := fold.Open(ctx, nc, filepath.Join(dir, "rules"), gatewayv1fold.Rules, create,
		fold.Resident(gatewayv1fold.RuleDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer rules.Close()
	registry, err := fold.Open(ctx, nc, filepath.Join(dir, "registry"), gatewayv1fold.Registry, create)
	if err != nil {
		log.Fatal(err)
	}
	defer registry.Close()

	tunnel := &gatewayv1.Tunnel{Service: "web", Node: "edge-1", Address: address}
	_, err = registry.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
		_, err := registry.With(s).Tunnel.Put(ctx, tunnel)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	for range registry.Tables.Tunnel.Watch(ctx, nil, fold.WithInitial()) {
		break // the tunnel has registered
	}
	routerControl(ctx, rules)

	findTunnel := func(ctx context.Context, service string) (*gatewayv1.Tunnel, error) {
		briefly, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		prefix := gatewayv1fold.TunnelByService(service)
		row, found, err := registry.Tables.Tunnel.First(ctx, prefix)
		if err == nil && !found && registry.Sync(briefly) == nil {
			row, _, err = registry.Tables.Tunnel.First(ctx, prefix)
		}
		return row.Value, err
	}

	router := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clean := path.Clean("/" + r.URL.Path)
		if clean != "/" && strings.HasSuffix(r.URL.Path, "/") {
			clean += "/"
		}
		rule, found := rules.Tables.Rule.PeekByURL(r.Host, clean)
		if !found {
			http.Error(w, "no rule", http.StatusNotFound)
			return
		}
		tunnel, err := findTunnel(r.Context(), rule.GetService())
		if err != nil || tunnel == nil {
			http.Error(w, "no tunnel for "+rule.GetService(), http.StatusServiceUnavailable)
			return
		}
		proxy := httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Scheme: "http", Host: tunnel.GetAddress(), Path: clean, RawQuery: p.Out.URL.RawQuery}
			p.SetXForwarded()
		}}
		proxy.ServeHTTP(w, r)
	})

	for _, target := range []string{
		"shop.example/cart?item=7", "EU.shop.example:8080/", "shop.example/admin/users", "shop.example/admin/%2e%2e/cart", "other.example/",
	} {
		w := httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://"+target, nil))
		fmt.Printf("%-31s %d %s", target, w.Code, w.Body)
	}
	// Output:
	// 3 to add, 0 to change, 0 to delete
	// shop.example/cart?item=7        200 web got /cart?item=7
	// EU.shop.example:8080/           200 web got /
	// shop.example/admin/users        503 no tunnel for admin
	// shop.example/admin/%2e%2e/cart  200 web got /cart
	// other.example/                  404 no rule
}

// routerControl runs the controller for one term.
func routerControl(ctx context.Context, rules *fold.DB[gatewayv1fold.RulesTables]) {
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()

	policy := []*gatewayv1.Rule{
		{Host: "shop.example", Path: "/", Service: "web"},
		{Host: "*.shop.example", Path: "/", Service: "web"},
		{Host: "Shop.Example", Path: "/admin/", Service: "admin"},
	}
	err := rules.Lead(ctx, 10*time.Second, func(ctx context.Context, term *fold.Term) error {
		defer shutDown()
		plan, err := rules.With(term).Rule.Plan(ctx, policy, gatewayv1fold.RuleAll())
		if err != nil {
			return err
		}
		fmt.Println(plan.Added, "to add,", plan.Changed, "to change,", plan.Deleted, "to delete")
		_, err = plan.Apply(ctx)
		return err
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func Example_routerOverlap() {
	ctx, nc, dir, stop := sandbox.Start("rules")
	defer stop()
	old, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules, fold.Overlap())
	if err != nil {
		log.Fatal(err)
	}
	_, err = old.Tables.Rule.Put(ctx, &gatewayv1.Rule{Host: "shop.example", Path: "/", Service: "web"})
	if err != nil {
		log.Fatal(err)
	}

	rules, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules, fold.Overlap())
	if err != nil {
		log.Fatal(err)
	}
	defer rules.Close()
	if err := old.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(rules.Tables.Rule.Count(ctx, gatewayv1fold.RuleAll()))
	// Output:
	// 1 <nil>
}
