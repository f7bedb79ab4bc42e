// Package fresh checks what Sync needs from a replicated bucket, and what its markers do to the bucket's other users.
package fresh
