// Package undo tests the journal, Revert, and the erasure of purged values from a node's files.
package undo
