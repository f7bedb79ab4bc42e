package virtual

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/natskv"
)

// The heir may have taken over the deleted row's resource, which the call for the delete removes.
func TestARowGetsACallAfterAnOlderDeleteThatItsNodeHasMissed(t *testing.T) {
	for name, keepsMarker := range map[string]bool{"by its marker": true, "by a repair": false} {
		t.Run(name, func(t *testing.T) {
			withGraveyard(t, natskv.BucketConfig{}, func(g *graveyard) {
				g.route("gone", 0)
				dir := g.t.TempDir()
				g.close(g.open(dir))
				g.unroute("gone")
				g.route("heir", 0)
				if !keepsMarker {
					g.purge("route.t.gone")
				}
				time.Sleep(26 * time.Hour)

				db := g.open(dir)
				defer g.close(db)
				time.Sleep(15 * time.Minute)
				var calls []string
				record := func(_ context.Context, key ft.RouteKey, _ *foldtestv1.Route) error {
					calls = append(calls, key.Domain)
					return nil
				}
				ctx := testkit.Within(g.t, time.Minute)
				_ = db.Tables.Route.Reconcile(ctx, record, fold.Workers(1)) // it ends with ctx
				if want := []string{"heir", "gone", "heir"}; !slices.Equal(calls, want) {
					g.t.Errorf("got the calls %q, want %q", calls, want)
				}
			})
		})
	}
}
