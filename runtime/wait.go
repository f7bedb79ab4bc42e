package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// ErrInHook means that a hook called something that waits for the hook's own fold, which in turn waits for the hook.
var ErrInHook error = inHookError{}

type inHookError struct{}

func (inHookError) Error() string { return "called from a hook, which the node is waiting for" }

// Hint returns advice for the programmer.
func (inHookError) Hint() string {
	return "the hook's events are committed after it returns; make the call in a goroutine with a context of its own, and don't wait for that in the hook"
}

// hookGrace is how long a hook may take to return once a wait has its context. The wait may run in a goroutine that the hook
// does not wait for.
const hookGrace = 500 * time.Millisecond

// inHook is the key of the *hookCall in the context of a hook.
type inHook struct{}

// hookCall is one call of an Apply hook, or of a function of Follow.
type hookCall struct {
	hook     *hook
	began    time.Time
	returned chan struct{}
	// waits counts the writes with the call's context that wait for a fold.
	waits atomic.Int32

	once      sync.Once
	graceEnds time.Time
}

// run calls the user's code with a context that marks this call.
func (h *hook) run(ctx context.Context, f func(context.Context) error) error {
	call := &hookCall{hook: h, began: time.Now(), returned: make(chan struct{})}
	h.running.Store(call)
	defer func() {
		h.running.Store(nil)
		close(call.returned)
	}()
	return f(context.WithValue(ctx, inHook{}, call))
}

// runningCallOf returns the call of a hook that ctx belongs to, or nil once that has returned.
func runningCallOf(ctx context.Context) *hookCall {
	if call, _ := ctx.Value(inHook{}).(*hookCall); call != nil && call.hook.running.Load() == call {
		return call
	}
	return nil
}

// runningCall returns the call of a hook that the fold is waiting for, or nil.
func (f *Fold) runningCall() *hookCall {
	for _, h := range f.sink.hooks {
		if call := h.running.Load(); call != nil {
			return call
		}
	}
	return nil
}

// ownCallOf is runningCallOf for the hooks of this fold.
func (f *Fold) ownCallOf(ctx context.Context) *hookCall {
	if call := runningCallOf(ctx); call == f.runningCall() {
		return call
	}
	return nil
}

// slowHookAfter is how long a call must have run to be named as the cause of a wait.
const slowHookAfter = 500 * time.Millisecond

// slowCall is runningCall for a call that has run for slowHookAfter.
func (f *Fold) slowCall() *hookCall {
	if call := f.runningCall(); call != nil && time.Since(call.began) >= slowHookAfter {
		return call
	}
	return nil
}

const hintSlowHook = "if the caller holds a lock that the hook takes, each waits for the other: " +
	"release that lock before you write or wait"

// slowHookError is the error of a wait that has ended while the fold was waiting for a hook.
type slowHookError struct {
	table   string
	running time.Duration
	err     error
}

func (e *slowHookError) Error() string {
	return fmt.Sprintf("%v: the hook of table %s has run for %v, and may be waiting for a lock that the caller holds",
		e.err, e.table, e.running.Round(time.Millisecond))
}

func (e *slowHookError) Unwrap() error { return e.err }

// Hint returns advice for the programmer.
func (e *slowHookError) Hint() string { return hintSlowHook }

// leaveHook returns ErrInHook if ctx is that of one of the fold's hooks, and the hook does not return.
func (f *Fold) leaveHook(ctx context.Context) error {
	call := f.ownCallOf(ctx)
	if call == nil {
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
		return fmt.Errorf("wait for the node to catch up: %w", f.waitError(err))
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
	if lack := f.follower.Lack(); lack != nil {
		return fmt.Errorf("%w: %w (%s)", err, lack, Hint(lack))
	}
	if call := f.slowCall(); call != nil {
		err = &slowHookError{table: call.hook.name, running: time.Since(call.began), err: err}
	}

	// A fold stays live for a while without its connection. The cause is not wrapped, so err matches what it did.
	state := f.Status().progress()
	isNamed := strings.Contains(err.Error()+state, outage.NotConnected)
	if down := outage.Cause(f.source); down != nil && !isNamed {
		return fmt.Errorf("%w (%v; %s)", err, down, state)
	}
	return fmt.Errorf("%w (%s)", err, state)
}

const (
	// A write waits for its fold for at most writtenTimeout, or until a batch has failed writtenFailures times in a row.
	writtenTimeout  = 30 * time.Second
	writtenFailures = 3
	// writtenStep is how often a write that waits looks for a slow hook.
	writtenStep = time.Second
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
	if _, ok := errors.AsType[*slowHookError](e.Err); ok {
		return "the bucket holds the write, so don't repeat it; " + hintSlowHook
	}
	if stopped, ok := errors.AsType[*StoppedError](e.Err); ok {
		return "the bucket holds the write, so don't repeat it; this node has stopped: " +
			cmp.Or(Hint(stopped.Err), "it applies the write after a restart")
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

// awaitWritten waits until the fold has applied ops, of which the last has revision last. It does not wait if there is
// no fold yet, or for keys outside its scope. See awaitWrite for a write in a hook.
func awaitWritten(ctx context.Context, reader *atomic.Pointer[Fold], last uint64, ops ...kv.BatchOp) error {
	if reader == nil {
		return nil
	}
	f := reader.Load()
	if f == nil {
		return nil
	}
	return f.awaitWrite(ctx, last, func(ctx context.Context) error {
		for ; len(ops) > 0; ops = ops[1:] {
			if !f.o.Scope.Contains(ops[0].Key) {
				continue
			}
			if err := f.awaitKey(ctx, &ops[0], last-uint64(len(ops)-1)); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitSettled is awaitWritten for all writes up to last. It does not look for their rejections.
func (f *Fold) awaitSettled(ctx context.Context, last uint64) error {
	return f.awaitWrite(ctx, last, func(ctx context.Context) error {
		return f.stepError(ctx, f.follower.WaitSettled(ctx, last))
	})
}

// awaitWrite calls wait for one writtenStep at a time, until the fold has applied the write with revision last. wait
// returns the bare error of its context if that ends first. The error of awaitWrite is a *WrittenError.
//
// A write with the context of a running hook does not wait for a fold that may be waiting for that hook. That is the
// hook's own fold, or one whose hook waits for a write too. It is also one whose hook is slow, since the two hooks may
// share a lock.
func (f *Fold) awaitWrite(ctx context.Context, last uint64, wait func(context.Context) error) error {
	if caller := runningCallOf(ctx); caller != nil {
		caller.waits.Add(1) // before the check, so that the last hook to join a cycle sees it
		defer caller.waits.Add(-1)
		if call := f.runningCall(); call != nil && call.waits.Load() > 0 || f.slowCall() != nil {
			return nil
		}
	}
	defer f.follower.SkipWindows(ctx)()
	for began := time.Now(); ; {
		step, cancel := context.WithTimeout(ctx, writtenStep)
		err := wait(step)
		stepEnded := err == step.Err()
		cancel()
		if err == nil {
			return nil
		}
		if stepEnded {
			slow := f.slowCall()
			f.warnOfSlowCall(slow)
			if slow != nil && runningCallOf(ctx) != nil {
				return nil
			}
			if ctx.Err() == nil && f.writeWaitsOn(began, slow) {
				continue
			}
			err = f.waitError(err)
		}
		// A hook may have failed at a write of its own.
		return &WrittenError{Revision: Seq(last), Err: bucket.Unclassified(err)}
	}
}

// writeWaitsOn reports whether a write that began to wait at a time goes on waiting. slow may be nil. A write gives up
// early behind a stuck hook, since that may be waiting for the writer.
func (f *Fold) writeWaitsOn(began time.Time, slow *hookCall) bool {
	waited := time.Since(began)
	stuck := slow != nil && min(waited, time.Since(slow.began)+slowHookAfter) >= max(f.o.StuckAfter, DefaultStuckAfter)
	return waited < writtenTimeout && !stuck
}

// warnOfSlowCall logs that a write waits for a call, which may be nil. It does so once a minute for each hook.
func (f *Fold) warnOfSlowCall(call *hookCall) {
	if call == nil {
		return
	}
	last := call.hook.warned.Load()
	if (last == nil || time.Since(*last) >= time.Minute) && call.hook.warned.CompareAndSwap(last, new(time.Now())) {
		f.sink.log.Warn("fold: a write is waiting for a hook",
			"table", call.hook.name, "running", time.Since(call.began), "hint", hintSlowHook)
	}
}

// stepError is waitError for the function of awaitWrite.
func (f *Fold) stepError(step context.Context, err error) error {
	if err == nil || err == step.Err() {
		return err
	}
	return f.waitError(err)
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
		return f.stepError(ctx, err)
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
