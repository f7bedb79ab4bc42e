package foldtest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

func TestASessionPurgesOrFails(t *testing.T) {
	for _, batched := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, db := t.Context(), foldtest.Open(t, tunnelsv1fold.Tunnels)
			s, err := db.StartSession(10*time.Second, func(context.Context, *fold.Session) error { return nil })
			testkit.Must(t, err)
			time.Sleep(time.Second)
			table, key := db.With(s).Tunnel, tunnelsv1fold.TunnelKey{Service: "web", Node: "primary"}
			purge := func() error {
				if !batched {
					return table.Delete(ctx, key, fold.Purge())
				}
				b := db.NewBatch()
				table.DeleteIn(b, key, fold.Purge())
				return b.Commit(ctx)
			}
			if purge() == nil {
				t.Error("a purge without a marker returned nil")
			}
			testkit.Value(table.Create(ctx, &tunnelsv1.Tunnel{Service: "web", Node: "primary", Address: "a"}))
			testkit.Must(t, table.Delete(ctx, key))
			deleted := db.Status().Applied
			testkit.Must(t, purge())
			if db.Status().Applied == deleted {
				t.Error("the purge of a deleted row wrote nothing")
			}
			testkit.Value(claim(db, "b"))
			time.Sleep(time.Second)
			if purge() == nil {
				t.Error("the purge of another session's row returned nil")
			}
		})
	}
}
