package nodes

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAStatusDoesNotLoopOnAServer(t *testing.T) {
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	nc, err := nats.Connect(natstest.New(t).URL())
	testkit.Must(t, err)
	defer nc.Close()
	db, err := fold.Open(ctx, nc, t.TempDir(), ft.Test, fold.CreateBucket(fold.BucketConfig{}), fold.Scope("route."), fold.Logger(testkit.Logger(t, "the node")))
	testkit.Must(t, err)
	defer db.Close()
	for _, domain := range []string{"a", "b", "c", "d"} {
		_, err := db.Tables.Route.Put(ctx, &route{Tenant: "t", Domain: domain})
		testkit.Must(t, err)
	}
	var calls atomic.Int64
	err = db.Tables.Route.Reconcile(ctx, func(ctx context.Context, key ft.RouteKey, _ *route) error {
		calls.Add(1)
		_, err := db.Tables.Route.Mutate(ctx, key, stamp) // a call for this change would go before the rest of the first pass
		return err
	}, fold.Workers(1), fold.AfterFirstPass(func(context.Context) error {
		cancel()
		return nil
	}))
	want(t, "canceled", errors.Is(err, context.Canceled), true)
	want(t, "calls", calls.Load(), 4)
}
