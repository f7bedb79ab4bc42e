package router

import (
	"context"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"

	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

// Start starts a router on a bucket and a store, which it then owns.
//
// Deprecated: use Open.
func Start(ctx context.Context, bucket runtime.Bucket, store runtime.Store, o runtime.Options) (r *Router, err error) {
	r = newRouter(o.Logger)
	b := runtime.NewBuilder(bucket, store, o)
	if r.routes, err = routesv1fold.RegisterRoute(b, runtime.Resident()); err != nil {
		return nil, err
	}
	if r.fold, err = b.Start(ctx); err != nil {
		return nil, err
	}
	r.ops = foldhttp.New(foldhttp.Options{Logger: o.Logger}, r.fold)
	return r, nil
}
