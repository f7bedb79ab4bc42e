// Package foldvalidate uses protovalidate to check the buf.validate rules of tables that set
// validate: true. It is a separate package so that other programs do not link CEL.
//
//	v, err := foldvalidate.New(&routesv1.Route{}, &routesv1.Node{})
//	b := runtime.NewBuilder(bucket, store, runtime.Options{Validator: v})
//	w := routesv1fold.NewRouteWriter(bucket, runtime.WithValidator(v))
//
// It does not check the rules of the older protoc-gen-validate, such as (validate.rules). A fold logs a warning at its
// start if a field has only those. To enforce them, use a validator that calls the message's own Validate method.
package foldvalidate
