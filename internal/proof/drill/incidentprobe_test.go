//go:build unix

package drill

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

// fixedDomain is a row of each tenant that is written once.
const fixedDomain = "fixed"

// probe calls Mutate and Create for a node's fixed row until stop is called. Neither may take the row for absent.
func (in *incident) probe(m *member, db *fold.DB[routesv1fold.EdgeTables]) (stop func()) {
	key := routesv1fold.RouteKey{Tenant: tenants[0], Domain: fixedDomain}
	if !m.covers(key.String()) {
		key.Tenant = tenants[1]
	}
	routes, errDeclined := db.Tables.Route, errors.New("declined")
	try := func(ctx context.Context) {
		// Real time: a call that is cut short proves nothing, and fails no check.
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if has, _ := routes.Has(ctx, key); !has {
			return
		}

		_, _ = routes.Mutate(ctx, key, func(_ *routesv1.Route, exists bool) (*routesv1.Route, error) {
			if !exists {
				in.Errorf("Mutate on %s gets no row for %v, want the served one or an error", m.name, key)
			}
			return nil, errDeclined
		})

		if _, err := routes.Create(ctx, &routesv1.Route{Tenant: key.Tenant, Domain: key.Domain}); err == nil {
			in.Errorf("Create on %s has replaced %v, want an error", m.name, key)
		}
	}

	ctx, cancel := context.WithCancel(context.Background())
	var prober sync.WaitGroup
	prober.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			try(ctx)
		}
	})
	return func() {
		cancel()
		prober.Wait()
	}
}
