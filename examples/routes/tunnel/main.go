// Command tunnel is a small tunnel router. An agent dials out to the router, and the requests for its host come back
// through that connection. This file has the four steps of using fold.
package main

// Step 1: generate the table from proto/ingress/v1/ingress.proto.
//go:generate buf generate

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
)

type router struct {
	routes  ingressv1fold.RouteTable
	tunnels tunnels
}

type database = fold.DB[ingressv1fold.IngressTables]

// Step 2: embed the table in the router. Once dir has the rows, this works while NATS is down.
// The tests pass more options.
func (r *router) open(ctx context.Context, nc *nats.Conn, dir, name string, more ...fold.Option) (*database, error) {
	options := []fold.Option{
		fold.Follow(r.apply, ingressv1fold.RouteDesc),
		fold.CreateBucket(fold.BucketConfig{}),
		fold.Join(name, nil), // so that fold put --wait waits for this router
	}
	db, err := fold.Open(ctx, nc, dir, ingressv1fold.Ingress, append(options, more...)...)
	if err != nil {
		return nil, err
	}
	r.routes = db.Tables.Route.RouteTable
	return db, nil
}

// Step 3: call RouteTable.Get for each request. It reads this node's disk.
func (r *router) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	host := (&url.URL{Host: req.Host}).Hostname() // without the port
	isAgent := req.Header.Get("Upgrade") == protocol
	route, found, err := r.routes.Get(req.Context(), ingressv1fold.RouteKey{Host: host})
	for !found && err == nil && !isAgent && host != "*" { // an agent must name its route exactly
		host = nextWildcard(host)
		route, found, err = r.routes.Get(req.Context(), ingressv1fold.RouteKey{Host: host})
	}
	switch {
	case err != nil:
		logFailure(req, err.Error())
		http.Error(w, "can't look up this host", http.StatusInternalServerError)
	case !found:
		http.Error(w, "no route for this host", http.StatusNotFound)
	case isAgent:
		r.tunnels.admit(w, req, route.GetHost())
	case route.GetPaused():
		http.Error(w, "this route is paused", http.StatusServiceUnavailable)
	default:
		r.tunnels.forward(w, req, route.GetHost())
	}
}

// Step 4: write an apply hook. It gets the stored rows first, and then each change before Get shows it.
func (r *router) apply(_ context.Context, changes fold.Changes) error {
	for _, e := range fold.Events(changes, ingressv1fold.RouteDesc) {
		// This closes the tunnels of any other token. After a delete, e.New is nil and the hash is empty.
		r.tunnels.allowOnly(e.Key.Host, e.New.GetTokenSha256())
	}
	return nil
}

// nextWildcard leads from a.shop.example to *.shop.example, then to *.example, and then to *.
func nextWildcard(host string) string {
	const maxHost = 254 // with a final dot; a longer one must not cost a Get for each of its labels
	_, parent, _ := strings.Cut(strings.TrimPrefix(host, "*."), ".")
	if parent == "" || len(host) > maxHost {
		return "*"
	}
	return "*." + parent
}
