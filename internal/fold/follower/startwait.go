package follower

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/capability"
	"github.com/typedfold/fold/internal/fold/badrow"
	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the wait of a restart for what the log has gained meanwhile. The node has rows to serve, so the wait
// is short, and ends early if it is unlikely to succeed.

const (
	// waitStep is how often the wait looks at the follower. Its limits are counted in steps, so that a process which
	// is suspended or gets little CPU does not blame the server.
	waitStep = 50 * time.Millisecond
	// silenceLimit is how long the server may give no sign of life before its first answer.
	silenceLimit = 500 * time.Millisecond
	// troubleLimit is how long one call of the user's code may run, and how long hooks or the watch may keep failing.
	troubleLimit = time.Second
)

// ErrSlowCall ends the wait of a start, since the call may be waiting for that start.
var ErrSlowCall = fmt.Errorf("a hook or a callback has run for %v, and may be waiting for Open", troubleLimit)

var (
	errSilent     = fmt.Errorf("the server has not answered within %v", silenceLimit)
	errNeedsAudit = errors.New("rows of ended sessions may remain until an audit has run")
)

// StartWait describes a call of WaitAtStart.
type StartWait struct {
	// Needed means that the program can't start on the stored rows. The wait then lasts while Status.Starting is true.
	Needed bool
	// Audit adds an audit, which removes the rows that were purged without a marker.
	Audit bool
	// Rebuild returns the follower of a projection's running rebuild, or nil.
	Rebuild func() *Follower
}

// WaitAtStart waits until the follower is hydrated. If it gives up, it returns why.
func (f *Follower) WaitAtStart(ctx context.Context, w StartWait) error {
	if f.Status().Hydrated && !w.Audit {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(f.awaitObstacle(ctx, w)) }()
	if !w.Needed {
		go func() {
			// The follower may be able to replace a lost bucket. And on a slow link, its watch may delay the answer.
			err := Answers(ctx, f.cfg.Watcher)
			if err != nil && !errors.Is(err, kv.ErrBucketNotFound) && f.Status().watch == nil {
				cancel(err)
			}
		}()
	}
	over := func(s *Status) bool { return s.Hydrated || s.Phase == machine.PhaseStopped }
	_ = f.wait(ctx, over) // the status says what has happened
	switch s := f.Status(); {
	case s.Hydrated:
	case s.Phase == machine.PhaseStopped:
		return fmt.Errorf("the node has stopped: %w", s.Err)
	default:
		return context.Cause(ctx)
	}
	if w.Audit {
		f.auditAtStart(ctx)
	}
	return nil
}

// awaitObstacle blocks until the wait of a start should give up, and returns why.
func (f *Follower) awaitObstacle(ctx context.Context, w StartWait) error {
	var waited, troubled time.Duration
	for !endsWithin(ctx.Done(), waitStep) {
		working, s := f, f.Status()
		if aside := w.Rebuild(); aside != nil {
			working = aside
		}
		trouble := working.trouble()
		waited, troubled = waited+waitStep, troubled+waitStep
		if trouble == nil {
			troubled = 0
		}
		switch {
		case working.cfg.Watchdog.inUserCode() >= troubleLimit:
			return ErrSlowCall
		case w.Needed && s.Resumed && !s.Starting && !s.Hydrated:
			return errors.New("the node makes no progress")
		case s.Phase == machine.PhaseWaiting && needsRemedy(s.WatchErr):
			return s.WatchErr
		case w.Needed: // the limits below don't apply
		case troubled >= troubleLimit:
			return trouble
		case !s.Hydrated && s.backlogDone && f.late.audited.Load():
			return errNeedsAudit
		case waited >= badrow.StartLimit:
			return fmt.Errorf("the backlog takes more than %v; the newest revision is %d", badrow.StartLimit, s.Head)
		}
	}
	return nil
}

// trouble returns the failure that the follower is retrying, or nil.
func (f *Follower) trouble() error {
	switch s := f.Status(); {
	case s.Failures > 0:
		return s.FlushErr
	case s.Phase == machine.PhaseWaiting && endOf(s.WatchErr) == machine.EndTransient: // others lead to a repair
		return s.WatchErr
	}
	return nil
}

// needsRemedy reports whether a watch that has failed with err opens only after someone has acted.
func needsRemedy(err error) bool {
	return isRefusal(err) || errors.Is(err, kv.ErrBucketNotFound)
}

// Answers returns nil if the log's server answers one request. It does not wait long for one that is silent.
func Answers(ctx context.Context, log kv.Watcher) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var silent atomic.Int64
	answer := make(chan error, 1)
	go func() { // a call can block for as long as its connection dials, whatever its context
		answer <- capability.Reach(ctx, log, func() { silent.Store(0) })
	}()
	for {
		select {
		case err := <-answer:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(waitStep):
			if time.Duration(silent.Add(int64(waitStep))) >= silenceLimit {
				return errSilent
			}
		}
	}
}
