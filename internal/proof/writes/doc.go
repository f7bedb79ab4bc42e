// Package writes tests batches, fences and Sync among many clients. Their histories must be linearizable, and batches must show whole.
// It also checks what Sync and strict readiness need from a replicated bucket.
//
// The files unique_* test that a unique index holds across nodes. Most of them hold one writer's message back while
// another writes. The files undo_* test the journal, Revert, and the erasure of purged values from a node's files.
package writes
