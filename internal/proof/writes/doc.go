// Package writes tests batches, fences and Sync among many clients. Their histories must be linearizable, and batches must show whole.
package writes
