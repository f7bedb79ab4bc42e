package plan_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestEveryWriteChecksItsTTL(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	cfg := natskv.BucketConfig{MaxAge: 2 * time.Hour, MarkerTTL: time.Hour, History: 2}
	b, plain := open(t, natstest.New(t).URL(), cfg)
	rows := routes(0, 1100, "a")
	key := routesv1fold.RouteKey{Tenant: rows[0].GetTenant(), Domain: rows[0].GetDomain()}
	rev := testkit.Value(plain.Put(ctx, rows[0]))

	errorOf := func(_ any, err error) error { return err }
	keep := func(row *routesv1.Route, _ bool) (*routesv1.Route, error) { return row, nil }

	for _, ttl := range []time.Duration{-1, -time.Minute, time.Minute, 3 * time.Hour, math.MaxInt64} {
		w := routesv1fold.NewRouteWriter(b, fold.WithTTL(ttl))
		apply := func(rows []*routesv1.Route) error {
			p, err := w.Plan(ctx, rows)
			if err != nil {
				return err
			}
			return errorOf(p.Apply(ctx))
		}
		batch := runtime.NewBatch(b)
		w.PutIn(batch, rows[1])
		w.PutIn(batch, rows[2])

		for name, err := range map[string]error{
			"Put":                    errorOf(w.Put(ctx, rows[1])),
			"Create":                 errorOf(w.Create(ctx, rows[1])),
			"Update":                 errorOf(w.Update(ctx, rows[0], rev)),
			"Mutate":                 errorOf(w.Mutate(ctx, key, keep)),
			"a batch":                batch.Commit(ctx),
			"a plan of an equal row": apply(rows[:1]),
			"an atomic plan":         apply(rows[1:3]),
			"a plan in parts":        apply(rows[1:]),
		} {
			if _, ok := errors.AsType[*runtime.UnsupportedError](err); !ok {
				t.Errorf("%s with the TTL %v: got %v, want an UnsupportedError", name, ttl, err)
			}
		}
	}

	if got := testkit.Value(b.Info(ctx)).Last; got != 1 {
		t.Errorf("the bucket is at revision %d, want 1", got)
	}
}
