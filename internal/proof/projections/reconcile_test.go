package projections

import (
	"context"
	"sync/atomic"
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
		var calls atomic.Int64
		err := p.Counter.Reconcile(ctx, func(_ context.Context, key tf.CounterKey, row *pb.Counter) error {
			if _, hasRow := totals[key]; hasRow || row != nil { // the keys that were deleted get a call too
				calls.Add(1)
			}
			if row.GetTotal() != totals[key] {
				w.Errorf("%v: got %v, want a total of %d", key, row, totals[key])
			}
			return nil
		}, runtime.Workers(2))
		if int(calls.Load()) != len(totals) {
			w.Errorf("%d calls for %d rows: %v", calls.Load(), len(totals), err)
		}
	})
}
