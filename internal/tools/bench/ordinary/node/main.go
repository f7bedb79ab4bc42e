// Command node is the README's program with a hook and a fleet. Its arguments are the server's URL and the store's directory.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, url, dir string) error {
	nc, err := fold.Connect(ctx, url)
	if err != nil {
		return err
	}
	hook := func(context.Context, []routesv1fold.RouteEvent) error { return nil }
	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, fold.Join("node", nil), fold.Hooks(routesv1fold.RouteDesc, nil, hook))
	if err != nil {
		return err
	}
	return errors.Join(script.Obey(nc, routes{db.Tables}), db.Close())
}

type routes struct{ tables routesv1fold.EdgeTables }

func (r routes) Origin(domain string) (string, error) {
	route, _, err := r.tables.Route.Get(context.Background(), routesv1fold.RouteKey{Tenant: script.Tenant, Domain: domain})
	return route.GetOrigin(), err
}

func (r routes) Put(route *routesv1.Route) error {
	_, err := r.tables.Route.Put(context.Background(), route)
	return err
}
