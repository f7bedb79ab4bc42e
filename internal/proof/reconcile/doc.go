// Package reconcile tests a table's Reconcile through the public API, mostly on virtual time.
package reconcile
