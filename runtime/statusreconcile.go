package fold

import "time"

// ReconcileStatus is the sum of the running calls of Reconcile on one table.
type ReconcileStatus struct {
	Table string `json:"table"`
	// Loading is true until the fold has caught up and the keys are listed.
	Loading bool `json:"loading,omitempty"`
	// FirstPassDone is true once each of those keys has been tried.
	FirstPassDone bool `json:"first_pass_done"`
	// Queued counts the keys that wait for their first call or have changed, and Running those that are being worked on.
	Queued  int `json:"queued"`
	Running int `json:"running"`
	// Failing counts the keys whose last call has failed. FailingKeys has the 10 that have been failing the longest.
	Failing     int                `json:"failing"`
	FailingKeys []ReconcileFailure `json:"failing_keys,omitempty"`
	// AfterFirstPass is set if the last call of that option's function has failed.
	AfterFirstPass *ReconcileFailure `json:"after_first_pass,omitempty"`
	// BusySince is when the longest-running call began, or zero. BusyKey is its NATS key, or "" for AfterFirstPass.
	BusySince time.Time `json:"busy_since,omitzero"`
	BusyKey   string    `json:"busy_key,omitempty"`
	// Calls counts the calls for keys since Start, and Failures those of them that failed.
	Calls    uint64 `json:"calls"`
	Failures uint64 `json:"failures"`
}

// ReconcileFailure describes calls that have failed in a row.
type ReconcileFailure struct {
	// Key is the NATS key.
	Key string `json:"key,omitempty"`
	// Error is the start of the last error, without the row's secrets.
	Error    string    `json:"error"`
	Attempts int       `json:"attempts"`
	Since    time.Time `json:"since"`
}

// addReconcilers sets s.Reconcilers.
func (f *Fold) addReconcilers(s *Status) {
	for _, t := range f.sink.tables {
		sum, ok := t.feed.reconcilers.Status()
		if !ok {
			continue
		}
		r := ReconcileStatus{
			Table: t.Name, Loading: sum.Loading, FirstPassDone: sum.FirstPassDone,
			Queued: sum.Queued, Running: sum.Running, Failing: sum.Failing,
			BusySince: sum.BusySince, BusyKey: sum.BusyKey, Calls: sum.Calls, Failures: sum.Failures,
		}
		for _, failure := range sum.Sample {
			r.FailingKeys = append(r.FailingKeys, ReconcileFailure(failure))
		}
		if sum.Cleanup.Attempts > 0 {
			r.AfterFirstPass = new(ReconcileFailure(sum.Cleanup))
		}
		s.Reconcilers = append(s.Reconcilers, r)
	}
}
