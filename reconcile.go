package fold

import (
	"context"
	"time"

	runtime "github.com/typedfold/fold/runtime"
)

type (
	// ReconcileOption configures a table's Reconcile, which does outside work for each row; see [runtime.Table.Reconcile].
	ReconcileOption = runtime.ReconcileOption
	// ReconcileStatus describes the running calls of Reconcile on one table.
	ReconcileStatus = runtime.ReconcileStatus
	// ReconcileFailure describes a key whose last call has failed.
	ReconcileFailure = runtime.ReconcileFailure
)

// Workers sets on how many keys Reconcile works at once. The default is 4. Retries take at most half of the workers, or one.
func Workers(n int) ReconcileOption { return runtime.Workers(n) }

// RetryBackoff sets the pause of Reconcile after a key's first failure, and the limit up to which it doubles. The defaults are
// 1 s and 5 min. Jitter takes up to half of each pause off. Over all keys, at most 100 retries that fail begin within first.
func RetryBackoff(first, longest time.Duration) ReconcileOption {
	return runtime.RetryBackoff(first, longest)
}

// AfterFirstPass has Reconcile call f once each key that it found at its start has been tried, with or without success. Use it to
// remove the outside state of rows that were deleted while no Reconcile ran. f is retried like a key, and may return
// [CallAgainAfter].
//
// The workers go on meanwhile. A row that appears while f runs gets another call afterwards, in case f took it for an orphan.
func AfterFirstPass(f func(context.Context) error) ReconcileOption { return runtime.AfterFirstPass(f) }

// CallAgainAfter returns the error with which a function of Reconcile succeeds, and asks for another call after d, or 10 ms if
// that is longer. A change of the row brings the call forward. Each call's result replaces the earlier request.
// A function that keeps asking for less than 10 ms is slowed down and shown like one that fails.
func CallAgainAfter(d time.Duration) error { return runtime.CallAgainAfter(d) }
