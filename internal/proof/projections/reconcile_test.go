package projections

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

func TestReconcileWaitsForARebuild(t *testing.T) {
	inWorld(t, func(w *world) {
		dir := w.TempDir()
		w.fill(1, 20)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		p := testkit.Value(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			time.Sleep(time.Second)
			return applyOf("2")(tx, r)
		}, options("2", 1)))
		totals, _ := w.truth("2", w.tail())
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		var called sync.Map // a row that is newer than a delete gets two calls
		err := p.Counter.Reconcile(ctx, func(_ context.Context, key tf.CounterKey, row *pb.Counter) error {
			called.Store(key, true)
			if row.GetTotal() != totals[key] {
				w.Errorf("%v: got %v, want a total of %d", key, row, totals[key])
			}
			return nil
		}, runtime.Workers(2))
		for key := range totals {
			if _, ok := called.Load(key); !ok {
				w.Errorf("got no call for %v, want one; Reconcile returns %v", key, err)
			}
		}
	})
}
