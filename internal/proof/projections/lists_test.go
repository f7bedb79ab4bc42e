package projections

import (
	"context"
	"log/slog"
	"maps"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

// A hook reads the list first. After a rebuild, the store then serves new rows that memory does not have yet.
func TestAListInMemoryFollowsARebuild(t *testing.T) {
	inWorld(t, func(w *world) {
		w.fill(1, 40)
		dir := w.TempDir()
		for _, version := range []string{"1", "2"} {
			var table tf.CounterTable
			listed := func() map[tf.CounterKey]int64 {
				totals := map[tf.CounterKey]int64{}
				for total := range int64(40 * 90) { // no counter is higher
					for key, row := range table.PeekAllByTotal(total) {
						if row.Total != total {
							w.Errorf("version %s lists %v under %d", version, row, total)
						}
						totals[key] = total
					}
				}
				return totals
			}
			hook := tf.WithCounterHooks(tf.CounterHookFuncs{Apply: func(context.Context, []tf.CounterEvent) error {
				listed()
				return nil
			}})
			o := options(version, 0)
			o.Logger = slog.New(slog.DiscardHandler)
			o.Tables = append(o.Tables, runtime.ForTable(tf.CounterDesc, runtime.Resident(), hook))
			b := runtime.NewProjectionBuilder(w, w.open(dir), o)
			table.Table = runtime.ProjectedTable(b, tf.CounterDesc)
			p := testkit.Value(runtime.Project(w.ctx, b, applyOf(version), func(t *runtime.Tx) *tf.TallyTx {
				return &tf.TallyTx{Counter: runtime.InTx(t, tf.CounterDesc)}
			}))
			testkit.Check(p.Sync(w.ctx))
			if want, _ := w.truth(version, w.tail()); !maps.Equal(listed(), want) {
				w.Errorf("version %s lists %v, want %v", version, listed(), want)
			}
			testkit.Check(p.Close())
		}
	})
}
