package follower

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/repair"
)

// ErrStopped ends a wait for something that the follower did not reach before it stopped.
var ErrStopped = errors.New("follower stopped")

// remindFirst is the first pause before a wait reminds the watch of its revision, which may be out of scope. The pauses double.
const remindFirst = 2 * time.Millisecond

// wait blocks until reached is true, which may depend only on the fields that published.set compares. Unlike WaitFor, it goes on
// waiting while the follower waits for an operator.
func (f *Follower) wait(ctx context.Context, reached func(*Status) bool) error {
	for {
		advanced := f.published.check(reached)
		if advanced == nil {
			return nil
		}
		select {
		case <-advanced:
		case <-f.done:
			if f.published.check(reached) != nil {
				return ErrStopped
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WaitHydrated blocks until Status.Hydrated is true. It fails with ErrStopped, the error of ctx, or the next denial of a
// watch. An earlier denial does not count, since the permission may have been granted.
func (f *Follower) WaitHydrated(ctx context.Context) error {
	earlier := f.Status().denied
	err := f.wait(ctx, func(s *Status) bool { return s.Hydrated || s.denied != earlier })
	if s := f.Status(); err == nil && !s.Hydrated && s.denied != earlier {
		return *s.denied
	}
	return err
}

// waitCursor blocks until the committed cursor has reached rev. After a log change is noticed, it also waits for the next
// watch to open. It fails with ErrStopped or the error of ctx.
func (f *Follower) waitCursor(ctx context.Context, rev uint64) error {
	return f.wait(ctx, func(s *Status) bool { return s.Cursor.Revision() >= rev && !s.logChanged })
}

// WaitSettled blocks until the settled revision has reached rev. After a log change is noticed, it also waits for the next
// watch to open. It fails with the error of ctx, and with ErrStopped also if the follower waits for an operator.
func (f *Follower) WaitSettled(ctx context.Context, rev uint64) error {
	return f.WaitFor(ctx, rev, func(s *Status) (bool, error) { return s.Settled >= rev && !s.logChanged, nil })
}

// WaitFor calls check with each new status, until that returns true or an error. Meanwhile it has the watch settle at rev. It
// fails like WaitSettled.
func (f *Follower) WaitFor(ctx context.Context, rev uint64, check func(*Status) (bool, error)) error {
	var again <-chan time.Time // when to remind the watch
	for reminders, ended := 0, false; ; {
		s, advanced := f.published.next()
		if ok, err := check(&s); ok || err != nil {
			return err
		}
		if ended || f.needsOperator(&s) {
			return ErrStopped
		}
		passed := s.Cursor.Revision() >= rev
		asking := s.whole != nil && s.Settled < rev && (passed || !f.cfg.Scope.IsAll())
		if asking && passed {
			s.whole.Settle(rev)
		}
		if asking && again == nil {
			again = time.After(backoff.Double(remindFirst, reminders, settle.WantLasts/2))
		}
		select {
		case <-advanced:
		case <-again:
			again, reminders = nil, reminders+1
			if asking && !passed {
				s.whole.Seek(rev)
			}
		case <-f.done:
			ended = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WakeWaits makes each WaitFor call its check again. It is for a change that is no step of the follower.
func (f *Follower) WakeWaits() {
	f.published.mu.Lock()
	defer f.published.mu.Unlock()
	f.published.wake()
}

// needsOperator reports whether the follower has stopped at a refused repair. It is about to go on if it has a new permit.
func (f *Follower) needsOperator(s *Status) bool {
	if !s.Resumable {
		return false
	}
	p := f.permit()
	return p == s.refusedPermit || p == repair.Permit{}
}

// Stopped reports whether the follower has ended, or applies nothing until an operator acts.
func (f *Follower) Stopped() bool {
	s := f.Status()
	return s.Phase == machine.PhaseStopped && !s.Resumable || f.needsOperator(&s)
}

// LogChanged reports whether the revisions of s are those of a log that was replaced or rewound.
func (s *Status) LogChanged() bool { return s.logChanged }

// SkipWindows has flushes start without waiting for Config.Window, until the result is called.
func (f *Follower) SkipWindows(ctx context.Context) (end func()) {
	if f.cfg.Window == 0 {
		return func() {}
	}
	f.skipsWindows.Add(1)
	select {
	case f.inbox <- input{machine.Drain{}}: // the update may have arrived already
	case <-f.done:
	case <-ctx.Done():
	}
	return func() { f.skipsWindows.Add(-1) }
}

// Drain flushes what was received and waits for the commit. It gives up when ctx or the loop ends, or at the watchdog's
// limit.
func (f *Follower) Drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, f.cfg.Watchdog.Worker.limit)
	defer cancel()
	stop := context.AfterFunc(f.ctx, cancel)
	defer stop()
	last := f.lastID.Load()
	select {
	case f.inbox <- input{machine.Drain{}}:
		_ = f.wait(ctx, func(s *Status) bool { return s.flushed >= last })
	case <-ctx.Done():
	}
}
