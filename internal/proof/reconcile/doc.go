// Package reconcile tests a table's Reconcile through the public API, on virtual time.
package reconcile
