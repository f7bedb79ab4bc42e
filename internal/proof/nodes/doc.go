// Package nodes tests whole nodes through the root package: writes and their waits, hooks, derived values, bad rows,
// Reconcile, conditions and warnings. Most tests run on virtual time.
package nodes
