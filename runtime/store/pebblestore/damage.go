package pebblestore

import (
	"fmt"

	"github.com/typedfold/fold/runtime/store"
)

// DamageError is returned by Open when durable data is missing, which a crash cannot cause. It
// matches store.ErrCorrupt.
type DamageError struct {
	// Path is the damaged file, or the store's directory if no single file is identified.
	Path string
	// Offset is the start of the first bad record, or -1 if Path is the directory.
	Offset int64
	Reason string
}

func (e *DamageError) Error() string {
	if e.Offset < 0 {
		return fmt.Sprintf("%s: %v: %s", e.Path, store.ErrCorrupt, e.Reason)
	}
	return fmt.Sprintf("%s: %v at offset %d: %s", e.Path, store.ErrCorrupt, e.Offset, e.Reason)
}

func (e *DamageError) Unwrap() error { return store.ErrCorrupt }

// Hint returns advice for the operator.
func (e *DamageError) Hint() string {
	return "check the disk; then restore an artifact, or start with an empty directory: the fold fills it from the bucket, except for values that the bucket has evicted"
}
