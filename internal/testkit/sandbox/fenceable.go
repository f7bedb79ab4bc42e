package sandbox

import (
	"context"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// CreateFenceable creates a bucket and installs the empty token, so that its first election does not wait six seconds.
func CreateFenceable(ctx context.Context, nc *nats.Conn, name string) {
	bucket := must(natskv.Open(ctx, must(jetstream.New(nc)), name, natskv.BucketConfig{}))
	must(runtime.Fence(ctx, bucket, ""))
}
