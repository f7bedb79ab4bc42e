package samples_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

type router struct {
	origins sync.Map
}

func (r *router) LoadRoute(_ context.Context, rows routesv1fold.RouteRows) error {
	r.origins.Clear()
	for row, err := range rows {
		if err != nil {
			return err
		}
		r.origins.Store(row.Key, row.Value.GetOrigin())
	}
	return nil
}

func (r *router) ApplyRoute(_ context.Context, events []routesv1fold.RouteEvent) error {
	for _, e := range events {
		if e.Gone {
			r.origins.Delete(e.Key)
		} else if e.Op == fold.OpPut {
			r.origins.Store(e.Key, e.New.GetOrigin())
		}
	}
	return nil
}

// The second run loads the row that the first has left on disk.
func Example_generatedHooks() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}

	run := func(write func(routesv1fold.RouteReadWriter) error) {
		r := new(router)
		hooks := fold.UseHooks(routesv1fold.WithRouteHooks(r))
		db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, hooks)
		if err != nil {
			log.Fatal(err)
		}
		defer db.Close()

		before, _ := r.origins.Load(key)
		if err := write(db.Tables.Route); err != nil {
			log.Fatal(err)
		}
		after, _ := r.origins.Load(key)
		fmt.Println("from", before, "to", after)
	}

	run(func(routes routesv1fold.RouteReadWriter) error {
		_, err := routes.Put(ctx, &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain, Origin: "web:80"})
		return err
	})
	run(func(routes routesv1fold.RouteReadWriter) error { return routes.Delete(ctx, key) })
	// Output:
	// from <nil> to web:80
	// from web:80 to <nil>
}
