package problem

import (
	"cmp"
	"fmt"
	"time"

	fold "github.com/typedfold/fold/runtime"
)

const (
	reconcileAlert = "FoldReconcileFailing"
	// maxReconcileCall matches the alert rule.
	maxReconcileCall = 10 * time.Minute
)

func (p *problems) ofReconcilers(f *fold.Status, now time.Time) {
	for _, r := range f.Reconcilers {
		if !r.BusySince.IsZero() && now.Sub(r.BusySince) > maxReconcileCall {
			p.add(reconcileAlert, "check what the call waits for, and give the function a timeout",
				"Reconcile of table %s has worked on %s", r.Table, longestCall(r, now))
		}
		if len(r.FailingKeys) > 0 {
			p.add(reconcileAlert, "each key is retried, and a change of its row brings that forward",
				"keys of table %s that fail to reconcile: %d; %s", r.Table, r.Failing, ReconcileFailure(r.FailingKeys[0]))
		}
		if r.AfterFirstPass != nil {
			p.add(reconcileAlert, "orphans may remain; the function is retried",
				"Reconcile of table %s fails in %s", r.Table, ReconcileFailure(*r.AfterFirstPass))
		}
	}
}

func callName(key string) string { return cmp.Or(key, "AfterFirstPass") }

func longestCall(r fold.ReconcileStatus, now time.Time) string {
	return fmt.Sprintf("%s for %s", callName(r.BusyKey), now.Sub(r.BusySince).Round(time.Second))
}

// ReconcileFailure describes a failure in one line.
func ReconcileFailure(f fold.ReconcileFailure) string {
	return fmt.Sprintf("%s, attempt %d: %s", callName(f.Key), f.Attempts, firstLine(f.Error))
}

// Reconciler says in one line what a table's Reconcile does.
func Reconciler(r fold.ReconcileStatus, now time.Time) string {
	text := fmt.Sprintf("%d queued, %d running, %d failing", r.Queued, r.Running, r.Failing)
	switch {
	case r.Loading:
		text += "; waiting for the fold to catch up"
	case !r.FirstPassDone:
		text += "; in the first pass"
	}
	if !r.BusySince.IsZero() {
		text += "; working on " + longestCall(r, now)
	}
	return text
}
