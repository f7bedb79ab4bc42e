package bulk

import (
	"context"
	"iter"

	"github.com/typedfold/fold/runtime/kv"
)

// Counter is an optional interface of a Log. Both methods read the bucket itself, even if it is a mirror.
type Counter interface {
	// CanCount reports whether CountKeys supports a scope. It sends no request.
	CanCount(scope kv.Scope) bool
	// CountKeys asks the leader for the number of keys in scope. The server visits each key of a scope that is not the
	// whole bucket.
	CountKeys(ctx context.Context, scope kv.Scope) (KeyCount, error)
	// VersionsIn lists the messages in scope after a revision, in order and without their values.
	VersionsIn(ctx context.Context, scope kv.Scope, revision uint64) iter.Seq2[kv.KeyVersion, error]
}

// KeyCount is the result of Counter.CountKeys.
type KeyCount struct {
	// Keys counts the keys that have a value or a marker, except reserved ones.
	Keys uint64
	// Last is the log's last revision before they were counted. IsAtLast is true if no later write has affected Keys.
	Last     uint64
	IsAtLast bool
}
