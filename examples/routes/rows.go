package main

import (
	"context"
	"errors"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"

	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

// rows is where a command reads: in the bucket, or on a node if the bucket evicts.
type rows interface {
	// claim returns an error if the newest value is rejected.
	claim(context.Context, domainsv1fold.DomainKey) (domainsv1fold.DomainRow, bool, error)
	// routeKeys includes the routes whose newest value is rejected.
	routeKeys(context.Context, routesv1fold.RoutePrefix) ([]routesv1fold.RouteKey, error)
	// routes returns a row or a rejection for each key.
	routes(context.Context, routesv1fold.RoutePrefix) ([]routesv1fold.RouteRow, []*fold.Rejection, error)
}

// bucketRows reads the bucket itself, through the tables' own parsers.
type bucketRows struct{ bucket runtime.Bucket }

func (b bucketRows) claim(ctx context.Context, key domainsv1fold.DomainKey) (domainsv1fold.DomainRow, bool, error) {
	entry, err := b.bucket.Get(ctx, key.String())
	if errors.Is(err, kv.ErrKeyNotFound) {
		return domainsv1fold.DomainRow{}, false, nil
	} else if err != nil {
		return domainsv1fold.DomainRow{}, false, err
	}

	claim, rejection := domainsv1fold.ParseDomain(entry.Update)
	if rejection != nil {
		return domainsv1fold.DomainRow{}, false, rejection
	}
	return domainsv1fold.DomainRow{Key: claim.Key, Value: claim.New, Rev: claim.Rev}, true, nil
}

func (b bucketRows) routeKeys(ctx context.Context, prefix routesv1fold.RoutePrefix) ([]routesv1fold.RouteKey, error) {
	scope, err := runtime.Prefixes(prefix.String())
	if err != nil {
		return nil, err
	}

	var keys []routesv1fold.RouteKey
	for entry, err := range b.bucket.Keys(ctx, scope) {
		if err != nil {
			return nil, err
		}
		if key, err := routesv1fold.ParseRouteKey(entry.Key); err == nil { // no router serves any other
			keys = append(keys, key)
		}
	}
	return keys, nil
}

func (b bucketRows) routes(
	ctx context.Context, prefix routesv1fold.RoutePrefix,
) (routes []routesv1fold.RouteRow, rejected []*fold.Rejection, _ error) {
	scope, err := runtime.Prefixes(prefix.String())
	if err != nil {
		return nil, nil, err
	}

	for entry, err := range b.bucket.Scan(ctx, scope) {
		if err != nil {
			return nil, nil, err
		}
		if route, rejection := routesv1fold.ParseRoute(entry.Update); rejection != nil {
			rejected = append(rejected, rejection)
		} else {
			routes = append(routes, routesv1fold.RouteRow{Key: route.Key, Value: route.New, Rev: route.Rev})
		}
	}
	return routes, rejected, nil
}
