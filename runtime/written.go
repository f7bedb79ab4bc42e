package fold

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// A write waits for its fold for at most writtenTimeout, or until a batch has failed writtenFailures times in a row.
	writtenTimeout  = 30 * time.Second
	writtenFailures = 3
)

// WrittenError reports a write that is in the bucket, but that this node does not read. The write's revision is returned
// with it. Err is the [*Rejection] of the value, or why the wait ended.
type WrittenError struct {
	Revision Seq
	Err      error
}

func (e *WrittenError) Error() string {
	return fmt.Sprintf("written at revision %d, but not applied on this node: %s", e.Revision, withoutValue(e.Err))
}

func (e *WrittenError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *WrittenError) Hint() string {
	if _, ok := errors.AsType[*Rejection](e.Err); ok {
		return "the bucket holds the value, and other nodes may reject it too; write a valid one, or delete the row"
	}
	return "the bucket holds the write, so don't repeat it; this node applies it when it catches up"
}

// inHook is the key that marks the context of an Apply hook.
type inHook struct{}

// closedError returns store.ErrClosed if a writer's fold has been closed. It has then no way to wait for its writes.
func closedError(reader *atomic.Pointer[Fold]) error {
	if reader != nil {
		if f := reader.Load(); f != nil && f.shut.Load() {
			return store.ErrClosed
		}
	}
	return nil
}

// awaitWritten waits until the fold has applied ops, of which the last has revision last. It does not wait if there is no
// fold yet, for keys outside its scope, or in a hook, which the fold itself waits for.
func awaitWritten(ctx context.Context, reader *atomic.Pointer[Fold], last uint64, ops ...kv.BatchOp) error {
	if reader == nil || ctx.Value(inHook{}) != nil {
		return nil
	}
	f := reader.Load()
	if f == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, writtenTimeout)
	defer cancel()
	for i, op := range ops {
		if !f.o.Scope.Contains(op.Key) {
			continue
		}
		if err := f.awaitKey(ctx, op.Key, last-uint64(len(ops)-1-i)); err != nil {
			return &WrittenError{Revision: Seq(last), Err: err}
		}
	}
	return nil
}

// awaitKey waits for the write of key at rev, and returns its rejection if the key still has that.
func (f *Fold) awaitKey(ctx context.Context, key string, rev uint64) error {
	if err := f.follower.WaitAppliedOrFailing(ctx, rev, writtenFailures); err != nil {
		return f.waitError(err)
	}
	var v store.Value
	found, err := f.store.Get(store.AppendKey(nil, store.SpaceRejected, key), &v)
	if err != nil || !found {
		return err
	}
	defer v.Release()
	rej, err := parseRejection(v.Bytes)
	if err == nil && rej.Revision == rev {
		return rej
	}
	return err
}
