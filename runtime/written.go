package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// A write waits for its fold for at most writtenTimeout, or until a batch has failed writtenFailures times in a row.
	writtenTimeout  = 30 * time.Second
	writtenFailures = 3
)

var errWriteLost = errors.New("the bucket removed it before this node received it")

// WrittenError reports a write that is in the bucket, but that this node does not read. The write's revision is returned
// with it. Err is the [*Rejection] of the value, or why the wait ended.
type WrittenError struct {
	Revision Seq
	Err      error
}

func (e *WrittenError) Error() string {
	return fmt.Sprintf("written at revision %d, but not applied on this node: %v", e.Revision, e.Err)
}

func (e *WrittenError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *WrittenError) Hint() string {
	if _, ok := errors.AsType[*Rejection](e.Err); ok {
		return "the bucket holds the value, and other nodes may reject it too; write a valid one, or delete the row"
	}
	if errors.Is(e.Err, errWriteLost) {
		return "the write has expired or was purged, or the bucket was re-created; write it again if it is still wanted"
	}
	return "the bucket holds the write, so don't repeat it; this node applies it when it catches up"
}

// closedError returns an error that matches store.ErrClosed if a writer's fold has been closed. It has then no way to wait for its writes.
func closedError(reader *atomic.Pointer[Fold]) error {
	if reader != nil {
		if f := reader.Load(); f != nil && f.shut.Load() {
			return classified(store.ErrClosed)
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
		if err := f.awaitKey(ctx, &op, last-uint64(len(ops)-1-i)); err != nil {
			return &WrittenError{Revision: Seq(last), Err: bucket.Unclassified(err)} // a hook may have failed at a write of its own
		}
	}
	return nil
}

// awaitKey waits until reads see the write op, which has revision rev, or a later value of its key. It returns the rejection
// that keeps them from it, if there is one.
func (f *Fold) awaitKey(ctx context.Context, op *kv.BatchOp, rev uint64) error {
	w := settle.Write{Revision: rev, Removes: op.Kind == kv.BatchDelete}
	var readAt uint64 // a cursor at which the store had the write; Peek has it once that is published
	err := f.follower.WaitFor(ctx, rev, func(s *follower.Status) (bool, error) {
		w.Cursor, w.Settled = s.Cursor.Revision(), s.Settled
		if readAt == 0 && w.Cursor >= rev && !s.LogChanged() {
			row, _, err := store.RowHeader(f.store, op.Key)
			if err != nil {
				return false, err
			}
			w.Stored = row.Version.Seq()
			if settle.IsLost(w) {
				return false, errWriteLost
			}
			if settle.IsRead(w) {
				readAt = cmp.Or(w.Stored, f.store.Cursor().Revision())
			}
		}
		if readAt != 0 && w.Cursor >= readAt {
			return true, nil
		}
		if s.Failures >= writtenFailures && !mayCorrect(s.FlushErr, op.Key, rev) {
			return false, s.FlushErr
		}
		return false, nil
	})
	if err != nil {
		return f.waitError(err)
	}
	return f.rejectionHiding(op.Key, w)
}

// rejectionHiding returns the rejection of a write of key. It returns that of a later value if reads get neither of the two.
func (f *Fold) rejectionHiding(key string, w settle.Write) error {
	if f.sink.rejected.n.Load() == 0 { // the count changes before a commit is published
		return nil
	}
	why, err := layout.Rejection(f.store, key)
	if err != nil || why == nil {
		return err
	}
	rej, err := parseRejection(why)
	if err != nil {
		return err
	}
	if rej.Revision == w.Revision {
		return rej
	}
	accepted, err := layout.Accepted(f.store, key)
	switch {
	case err != nil, accepted == nil && w.Removes:
		return err
	case accepted == nil:
		return rej
	}
	row, err := store.ParseRecord(accepted)
	if err == nil && row.Version.Seq() < w.Revision {
		return rej
	}
	return err
}
