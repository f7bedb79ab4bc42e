package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// ErrInHook means that a hook called something that waits for the hook's own fold, which in turn waits for the hook.
var ErrInHook error = inHookError{}

type inHookError struct{}

func (inHookError) Error() string { return "called from a hook, which the fold is waiting for" }

// Hint returns advice for the programmer.
func (inHookError) Hint() string {
	return "the hook's events are committed after it returns; make the call in a goroutine with a context of its own, and don't wait for that in the hook"
}

// hookGrace is how long a hook may take to return once a wait has its context. The wait may run in a goroutine that the hook
// does not wait for.
const hookGrace = 500 * time.Millisecond

// inHook is the key of the *hookCall in the context of an Apply hook.
type inHook struct{}

// hookCall is one run of a fold's hooks.
type hookCall struct {
	sink     *tableSink
	returned chan struct{}

	once      sync.Once
	graceEnds time.Time
}

// withHookCall returns the context for the hooks of s, and a function to call when they have returned.
func withHookCall(ctx context.Context, s *tableSink) (_ context.Context, returned func()) {
	call := &hookCall{sink: s, returned: make(chan struct{})}
	return context.WithValue(ctx, inHook{}, call), func() { close(call.returned) }
}

// leaveHook returns ErrInHook if ctx is that of one of the fold's hooks, and the hook does not return.
func (f *Fold) leaveHook(ctx context.Context) error {
	call, _ := ctx.Value(inHook{}).(*hookCall)
	if call == nil || call.sink != f.sink {
		return nil
	}
	call.once.Do(func() { call.graceEnds = time.Now().Add(hookGrace) })
	select {
	case <-call.returned:
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Until(call.graceEnds)):
	}
	select {
	case <-call.returned:
		return nil
	default:
		return ErrInHook
	}
}

// checkCanWait returns an error if a call that needs the fold to apply something would never return: a *StoppedError, or
// ErrInHook.
func (f *Fold) checkCanWait(ctx context.Context) error {
	if f.follower.Stopped() {
		return f.waitError(follower.ErrStopped)
	}
	return f.leaveHook(ctx)
}

// WaitHydrated blocks until reads see everything that the bucket held when the fold's watch opened, or later values. It returns
// an error matching [ErrStopped] if the fold ends first, and [ErrInHook] in a hook. If the server denies the watch a permission,
// WaitHydrated returns that error; the fold keeps retrying, so it may be called again.
//
// It goes on waiting while Status.Resumable is set. Of a mirror that lags, it waits only for what the mirror holds.
func (f *Fold) WaitHydrated(ctx context.Context) (err error) {
	if !f.follower.Status().Hydrated {
		err = f.leaveHook(ctx)
	}
	if err == nil {
		err = f.follower.WaitHydrated(ctx)
	}
	if err != nil {
		return fmt.Errorf("wait hydrated: %w", f.waitError(err))
	}
	return nil
}

// WaitApplied blocks until reads see every write up to rev, such as the revision that a write returned, or a later value of its
// key. That is when Status.Settled has reached rev. An update that the fold rejected counts as applied; see [Fold.Rejected]. In
// a projection it also waits for the rebuild of a new Version.
//
// If the fold has not reached rev, it returns an error matching [ErrStopped] once the fold has stopped, and [ErrInHook] in a hook.
//
// Revisions start again in a re-created or rewound bucket, so a new write may be mistaken for the earlier one with the same
// revision. That can't happen while the fold is stopped by the change, or once it has adopted the bucket.
func (f *Fold) WaitApplied(ctx context.Context, rev Revision) (err error) {
	if f.follower.Status().Settled < rev.Seq() {
		err = f.leaveHook(ctx)
	}
	if err == nil && f.rebuilder.StartedOutdated() {
		err = f.follower.WaitHydrated(ctx)
	}
	if err == nil {
		err = f.follower.WaitSettled(ctx, rev.Seq())
	}
	if err != nil {
		return fmt.Errorf("wait for revision %d: %w", rev.Seq(), f.waitError(err))
	}
	return nil
}

// Sync blocks until reads see every write that was acknowledged to anyone before the call, or a later value of its key.
// Concurrent callers share round trips, and a fold spaces those out while many nodes call Sync, so it may be called on every
// miss. Give ctx a deadline: Sync waits while the fold has no watch.
//
// On a replicated bucket each round trip stores a marker, which needs the role syncer and counts for Batch.Match. Sync
// returns an error matching kv.ErrUnsupported for a bucket that mirrors or sources another, [ErrStopped] if the fold has
// stopped, and [ErrInHook] in a hook.
func (f *Fold) Sync(ctx context.Context) error {
	err := f.leaveHook(ctx)
	if err == nil {
		err = f.follower.Sync(ctx)
	}
	if err != nil {
		return fmt.Errorf("sync: %w", f.waitError(err))
	}
	return nil
}

// waitError adds the fold's state to the error of a wait.
func (f *Fold) waitError(err error) error {
	if errors.Is(err, follower.ErrStopped) {
		s := f.follower.Status()
		return &StoppedError{Cursor: s.Cursor, Err: s.Err}
	}
	if hint := Hint(err); hint != "" { // as of a denial, which the state would repeat
		return fmt.Errorf("%w (%s)", err, hint)
	}
	return fmt.Errorf("%w (%s)", err, f.Status().progress())
}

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
