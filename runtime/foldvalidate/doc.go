// Package foldvalidate uses protovalidate to check the buf.validate rules of tables that set
// validate: true. It is a separate package so that other programs do not link CEL.
//
//	v, err := foldvalidate.New(&routesv1.Route{}, &routesv1.Node{})
//	b := fold.NewBuilder(bucket, store, fold.Options{Validator: v})
//	w := routesv1fold.NewRouteWriter(bucket, fold.WithValidator(v))
package foldvalidate
