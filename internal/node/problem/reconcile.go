package problem

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/condition"
	runtime "github.com/typedfold/fold/runtime"
)

// ReconcileFailure describes a failure in one line.
func ReconcileFailure(f runtime.ReconcileFailure) string {
	return condition.FailedCall(f.Key, f.Attempts, f.Error)
}

// Reconciler says in one line what a table's Reconcile does.
func Reconciler(r runtime.ReconcileStatus, now time.Time) string {
	text := fmt.Sprintf("%d queued, %d running, %d failing", r.Queued, r.Running, r.Failing)
	switch {
	case r.Loading:
		text += "; waiting for the fold to catch up"
	case !r.FirstPassDone:
		text += "; in the first pass"
	}
	if !r.BusySince.IsZero() {
		text += "; working on " + condition.LongCall(r.BusyKey, now.Sub(r.BusySince))
	}
	return text
}
