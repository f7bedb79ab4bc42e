package foldtest_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

func TestStatusCountsOwnedRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tunnels = 150 // enough for a mass delete in another table
		fleet := foldtest.Shared()
		router, edge := foldtest.Open(t, tunnelsv1fold.Tunnels, fleet), foldtest.Open(t, tunnelsv1fold.Tunnels, fleet)
		wantRows := func(want uint64) {
			t.Helper()
			<-time.After(time.Minute)
			if s := router.Status().Tables[0]; s.Rows == nil || *s.Rows != want || s.MassDelete != nil {
				t.Fatalf("the status is %+v, want %d rows and no mass delete", s, want)
			}
		}
		_, err := edge.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
			for i := range tunnels {
				row := &tunnelsv1.Tunnel{Service: strconv.Itoa(i), Node: "e1"}
				if _, err := edge.With(s).Tunnel.Put(ctx, row); err != nil {
					return err
				}
			}
			return nil
		})
		testkit.Must(t, err)
		wantRows(tunnels)
		testkit.Must(t, edge.Close())
		wantRows(0)
	})
}
