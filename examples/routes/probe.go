package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/typedfold/fold"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/examples/routes/router"
)

const probeTimeout = 5 * time.Second

var errRouteChanged = errors.New("the route was deleted or moved during its probe")

// probeOrigins keeps the status field healthy of each fixed route up to date, until ctx ends.
func (n node) probeOrigins(ctx context.Context) error {
	onlyRoutes := fold.Scope(routesv1fold.RouteAll().String())
	db, err := fold.Open(ctx, n.nc, filepath.Join(n.dir, "edge"), routesv1fold.Edge,
		onlyRoutes, createBucket, fold.KeepEvictedRows(), fold.Logger(n.log))
	if err != nil {
		return err
	}
	err = recordHealth(ctx, db.Tables.Route, n.probeEvery, router.Probe)
	return errors.Join(err, db.Close())
}

// recordHealth probes each route at an interval, and when it changes. It writes only a new result, since every router gets each write.
func recordHealth(ctx context.Context, routes routesv1fold.RouteReadWriter, every time.Duration, probe func(context.Context, string) error) error {
	return routes.Reconcile(ctx, func(ctx context.Context, key routesv1fold.RouteKey, route *routesv1.Route) error {
		if route == nil {
			return nil
		}
		probing, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		healthy := probe(probing, route.GetOrigin()) == nil
		if healthy == route.GetHealthy() {
			return fold.CallAgainAfter(every)
		}
		_, err := routes.Mutate(ctx, key, func(current *routesv1.Route, exists bool) (*routesv1.Route, error) {
			if !exists || current.GetOrigin() != route.GetOrigin() {
				return nil, errRouteChanged
			}
			current.Healthy = healthy
			return current, nil
		})
		if err != nil && !errors.Is(err, errRouteChanged) {
			return err
		}
		return fold.CallAgainAfter(every)
	}, fold.Workers(16))
}
