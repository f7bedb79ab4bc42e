// Package fresh checks what Sync and strict readiness need from a replicated bucket, and what the markers of Sync do to the bucket's other users.
package fresh
