package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"path/filepath"
	"strings"
	"syscall"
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

	// The first tunnel by key belongs to a node that has died. The dialer below refuses its address.
	dead := &gatewayv1.Tunnel{Service: "web", Node: "edge-0", Address: "127.0.0.1:0"}
	_, err = registry.StartSession(time.Minute, func(ctx context.Context, s *fold.Session) error {
		_, err := registry.With(s).Tunnel.Put(ctx, dead)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	for e, err := range registry.Tables.Tunnel.Watch(ctx, nil, fold.WithInitial()) {
		if err != nil {
			log.Fatal(err)
		}
		if e.New.GetNode() == dead.Node {
			break
		}
	}

	dialer := net.Dialer{Timeout: 3 * time.Second}
	dialer.Timeout = time.Minute // for a busy test machine
	dialer.Control = func(_, to string, _ syscall.RawConn) error {
		if to == dead.Address {
			return syscall.ECONNREFUSED
		}
		return nil
	}
	dial := func(ctx context.Context, service string) (net.Conn, error) {
		var addresses []string
		for row, err := range registry.Tables.Tunnel.List(ctx, gatewayv1fold.TunnelByService(service)) {
			if err != nil {
				return nil, err
			}
			addresses = append(addresses, row.Value.GetAddress())
		}
		for _, i := range rand.Perm(len(addresses)) {
			if conn, err := dialer.DialContext(ctx, "tcp", addresses[i]); err == nil {
				return conn, nil
			}
		}
		return nil, fmt.Errorf("none of the %d tunnels of %s answers", len(addresses), service)
	}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			service := strings.TrimSuffix(address, ":80")
			conn, err := dial(ctx, service)
			briefly, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err != nil && registry.Sync(briefly) == nil {
				return dial(ctx, service)
			}
			return conn, err
		},
		DisableKeepAlives:     true, // so that no request goes to a tunnel whose row is gone
		ResponseHeaderTimeout: 30 * time.Second,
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
		proxy := httputil.ReverseProxy{
			Transport: transport,
			Rewrite: func(p *httputil.ProxyRequest) {
				p.Out.URL = &url.URL{Scheme: "http", Host: rule.GetService(), Path: clean, RawQuery: p.In.URL.RawQuery}
				p.SetXForwarded()
			},
			ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
				http.Error(w, "no answer from "+rule.GetService(), http.StatusServiceUnavailable)
			},
		}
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
	// shop.example/admin/users        503 no answer from admin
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
