package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/kv/elect"
)

// ErrLockLost matches the error of [Fold.Lock] or [Fold.TryLock] if the lock was lost while work ran. It is also the
// cause of the end of work's context. Another process may have run at the same time.
var ErrLockLost = errors.New("the lock was lost")

// Lock waits until no other call holds the name, on this node or another. It then syncs, calls work once, releases the
// lock, and returns work's error. name and ttl are as in [Fold.Elect], but locks and elections have separate names.
//
// The context of work ends if the lock is lost, as when no heartbeat has succeeded for ttl. The error then matches
// [ErrLockLost], even if work returns nil. The context also ends with ctx, and when the fold stops or is closed. The
// lock then stays held until work has returned, within the limits that [Fold.Lead] describes.
//
// A dead holder's lock is free after its TTL, even for calls whose deadlines are shorter. A call that gives up while it
// claims the lock takes up to two more seconds, so that it leaves nothing locked.
//
// Lock waits through outages, and otherwise fails as [Fold.Campaign] does. It does not fence, so make the writes of
// work conditional. A call with the context of work for the same name fails, since it would wait for itself.
func (f *Fold) Lock(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	return f.lock(ctx, name, ttl, false, work)
}

// TryLock is like [Fold.Lock], but returns an error that matches [ErrTaken] instead of waiting for a holder. It does
// not wait for the end of an outage either. It takes a lock whose holder has been silent for the holder's TTL, which it
// tells by the server's clock.
func (f *Fold) TryLock(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	return f.lock(ctx, name, ttl, true, work)
}

// inLock is the key under which the context of a lock's work has its *elect.Term.
type inLock struct {
	f    *Fold
	name string
}

func (f *Fold) lock(
	ctx context.Context, name string, ttl time.Duration, try bool, work func(context.Context) error,
) error {
	if err := sessions.CheckName(name); err != nil {
		return fmt.Errorf("lock of bucket %q: %w", f.bucket, err)
	}
	c := f.unlistedCandidate(name, ttl)
	c.Log = c.Log.With("lock", name)
	if err := c.checkLock(ctx, try, work); err != nil {
		return c.wrapLock(err)
	}
	ctx, l, returned := c.newLeader(ctx)
	defer returned()

	var err error
	if c.Turn, err = f.leaders.locks.Enter(ctx, name, try); err != nil {
		return c.wrapLock(err)
	}
	defer c.Turn.Leave()
	c.Resigned = c.Turn.LastToken()
	t, err := c.campaign(ctx)
	if err != nil {
		return c.wrapLock(err)
	}
	c.Turn.Holds(t)
	return l.hold(ctx, t, work)
}

func (c *candidate) wrapLock(err error) error {
	return fmt.Errorf("lock %q of bucket %q: %w", c.Name, c.f.bucket, err)
}

// checkLock returns an error for a call that must not even wait for its turn.
func (c *candidate) checkLock(ctx context.Context, try bool, work func(context.Context) error) error {
	if work == nil {
		return errors.New("the function is nil")
	}
	outer, isNested := ctx.Value(inLock{c.f, c.Name}).(*elect.Term)
	if isNested && !try && outer.Beating().Err() == nil {
		return errors.New("the caller holds this lock already, and would wait for itself")
	}
	if _, err := c.f.coordinator("lock"); err != nil {
		return err
	}
	if err := cmp.Or(elect.Tokens.Check(c.TTL), context.Cause(ctx)); err != nil {
		return err
	}
	return c.f.checkCanWait(ctx)
}

// hold calls work in a lock's term, and then releases the lock.
func (l *leader) hold(ctx context.Context, t *elect.Term, work func(context.Context) error) error {
	defer t.Resign() // after a panic
	defer context.AfterFunc(l.overdue, t.Abandon)()
	go l.stepDownIfUnfit(t)
	held := newLockContext(context.WithValue(ctx, inLock{l.f, l.Name}, t), t)
	defer held.cancel(nil)
	stop := context.AfterFunc(t.Context(), held.update)
	defer stop()

	err := work(held)
	held.update()
	lapse, interruption := context.Cause(t.Beating()), context.Cause(held)
	stop()
	held.cancel(nil)
	t.Resign()

	if lapse == nil && l.Turn.Replaced {
		lapse = elect.ErrReplaced
	}
	switch {
	case lapse != nil:
		return l.wrapLock(withWorkError(lostLock(lapse), err))
	case err != nil && (errors.Is(interruption, ErrLockLost) || errors.Is(interruption, ErrStopped)):
		return l.wrapLock(withWorkError(interruption, err))
	}
	return err
}

// withWorkError returns an error that matches both the cause of an interruption and the error of the work, if any.
func withWorkError(cause, work error) error {
	switch {
	case work == nil:
		return cause
	case errors.Is(work, cause):
		return work
	}
	return fmt.Errorf("%w; the work returned: %w", cause, work)
}

// lostLock returns the ErrLockLost for the end of a term.
func lostLock(cause error) error {
	if errors.Is(cause, elect.ErrReplaced) {
		return fmt.Errorf("%w: another process has taken it, or its key is gone", ErrLockLost)
	}
	return fmt.Errorf("%w: %w", ErrLockLost, cause)
}

// lockContext is the context of a lock's work. Its Err checks the clock, since timers are late after a pause of the
// process.
type lockContext struct {
	context.Context
	cancel context.CancelCauseFunc
	caller context.Context
	term   *elect.Term
}

func newLockContext(caller context.Context, t *elect.Term) *lockContext {
	ctx, cancel := context.WithCancelCause(context.WithValue(caller, inTerm{}, true))
	return &lockContext{Context: ctx, cancel: cancel, caller: caller, term: t}
}

func (c *lockContext) Err() error {
	c.update()
	return c.Context.Err()
}

// update ends the context if the term has ended. The end of the caller's context reaches it by itself.
func (c *lockContext) update() {
	c.term.CheckClock()
	switch cause := context.Cause(c.term.Context()); {
	case cause == nil || c.caller.Err() != nil:
	case errors.Is(cause, ErrStopped):
		c.cancel(cause)
	default:
		c.cancel(lostLock(cause))
	}
}
