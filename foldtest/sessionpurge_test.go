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
)

func TestASessionPurgesOrFails(t *testing.T) {
	for _, batched := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			ctx, db := t.Context(), foldtest.Open(t, tunnelsv1fold.Tunnels)
			s, err := db.StartSession(10*time.Second, func(context.Context, *fold.Session) error { return nil })
			check(s, err)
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
			check(table.Create(ctx, &tunnelsv1.Tunnel{Service: "web", Node: "primary", Address: "a"}))
			check(nil, table.Delete(ctx, key))
			deleted := db.Status().Applied
			check(nil, purge())
			if db.Status().Applied == deleted {
				t.Error("the purge of a deleted row wrote nothing")
			}
			check(claim(db, "b"))
			time.Sleep(time.Second)
			if purge() == nil {
				t.Error("the purge of another session's row returned nil")
			}
		})
	}
}
