package projections

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

// TestRebuildThatFailsIsShownAndWaitedFor holds a rebuild at a record for ten minutes.
func TestRebuildThatFailsIsShownAndWaitedFor(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, o := w.TempDir(), options("2", 1)
		w.fill(1, 5)
		w.add(change("fails"))
		testkit.Check(w.live(dir, options("1", 0)).Close())
		var corrected atomic.Bool
		o.KeepRetrying = true
		p := testkit.Value(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			if r.Value.Name == "fails" && !corrected.Load() {
				return errFault
			}
			return applyOf("2")(tx, r)
		}, o))
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Minute)
		defer cancel()
		if err := p.Fold.WaitApplied(ctx, runtime.Seq(3)); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "apply record 5") {
			w.Errorf("WaitApplied on the old rows: %v", err)
		}
		s := p.Status()
		if e, _ := errors.AsType[*runtime.NotReadyError](s.Ready()); e == nil || e.Reason != runtime.NotReadyFailing || s.Failures <= runtime.MaxFailures || !strings.Contains(s.Hint, "correct apply") {
			w.Errorf("status %+v", s)
		}
		corrected.Store(true)
		testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(3)))
		if w.served(p) != "2" || p.Status().Ready() != nil {
			w.Errorf("after the wait: version %q, %v", w.served(p), p.Status().Ready())
		}
	})
}
