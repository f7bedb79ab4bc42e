package nodes

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

func TestDeriveRunsBeforeEachKindOfWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type row = tunnelsv1.Tunnel
		addresses := fold.Derive(tunnelsv1fold.TunnelDesc, func(r *row) (string, error) { return upper(r.GetAddress(), "!") })
		ctx, db := testkit.Context(t), foldtest.Open(t, tunnelsv1fold.Tunnels, addresses.Option())
		session, err := db.OpenSession(ctx, time.Minute, func(context.Context, *fold.Session) error { return nil })
		testkit.Must(t, err)
		table := db.Tables.Tunnel
		rev, err := table.Put(ctx, &row{Service: "web", Node: "a", Address: "good"})
		testkit.Must(t, err)

		changed, added := &row{Service: "web", Node: "a", Address: "!"}, &row{Service: "web", Node: "b", Address: "!"}
		batch := db.NewBatch()
		table.DeleteIn(batch, rev.Key())
		table.PutIn(batch, added)
		errorOf := func(_ any, err error) error { return err }
		for kind, err := range map[string]error{
			"Put":     errorOf(table.Put(ctx, changed)),
			"Create":  errorOf(table.Create(ctx, added)),
			"Update":  errorOf(table.Update(ctx, changed, rev)),
			"Mutate":  errorOf(table.Mutate(ctx, rev.Key(), func(*row, bool) (*row, error) { return changed, nil })),
			"Plan":    errorOf(table.Plan(ctx, []*row{changed})),
			"session": errorOf(db.With(session).Tunnel.Create(ctx, added)),
			"batch":   batch.Commit(ctx),
		} {
			if !errors.Is(err, errUnusable) || !errors.As(err, new(*fold.Rejection)) || errors.As(err, new(*fold.WrittenError)) {
				t.Errorf("%s returns %v", kind, err)
			}
		}
		testkit.Must(t, db.Sync(ctx))
		if got, _ := addresses.Get(rev.Key()); got != "GOOD" || db.Status().Rejections != 0 {
			t.Errorf("the value is %q, and the node has received %d bad rows", got, db.Status().Rejections)
		}
	})
}

func TestDeriveRunsBeforeARevert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var unusable atomic.Value
		unusable.Store("")
		origins := fold.Derive(routesv1fold.RouteDesc, func(r *routesv1.Route) (string, error) { return upper(r.GetOrigin(), unusable.Load().(string)) })
		db := foldtest.Open(t, routesv1fold.Edge, origins.Option())
		putOrigin(t, db, "a.example.com", "old!")
		putOrigin(t, db, "b.example.com", "old")
		before := fold.Seq(db.Status().Applied)
		putOrigin(t, db, "a.example.com", "new")
		putOrigin(t, db, "b.example.com", "new")
		unusable.Store("!") // as a later release may
		r, err := db.Tables.Route.Revert(testkit.Context(t), routesv1fold.RouteAll(), fold.RevertOptions{ToRevision: before})
		if !errors.Is(err, errUnusable) || !errors.Is(err, fold.ErrRevertIncomplete) || len(r.Restored) != 1 || len(r.Lost) != 1 {
			t.Errorf("Revert returns %+v and %v", r, err)
		}
	})
}
