// Package writes tests batches, fences and Sync among many clients. Their histories must be linearizable, and batches must show whole.
// It also checks what Sync and strict readiness need from a replicated bucket.
package writes
