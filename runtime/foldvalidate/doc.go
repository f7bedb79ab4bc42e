// Package foldvalidate uses protovalidate to check the buf.validate rules of tables that set
// validate: true. It is a separate package so that other programs do not link CEL.
//
//	v, err := foldvalidate.New(&routesv1.Route{}, &routesv1.Node{})
//	b := runtime.NewBuilder(bucket, store, runtime.Options{Validator: v})
//	w := routesv1fold.NewRouteWriter(bucket, runtime.WithValidator(v))
package foldvalidate
