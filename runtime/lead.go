package fold

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
)

// Lead campaigns again and again, and calls work in each term that this process wins. If work returns nil, the process stays the
// leader until the term ends. If it fails during its term, Lead logs the error, resigns, and leaves the election to the other
// candidates for ttl. If it panics or exits its goroutine, Lead resigns and does not recover.
//
// The context of work ends when the term is lost. It also ends with ctx and at [Fold.Close]. The process then stays the leader, and
// can write, until work has returned. Close waits for that for up to three quarters of Options.ShutdownTimeout.
//
// The context ends too if the fold stops, or applies none of its pending updates for ttl and at least 5 s. work then has ttl to
// return. Lead campaigns again once the fold has caught up, also after a stop from which it can continue (Status.Resumable).
//
// A node with a damaged store or an unusable table does not lead. If work has not returned ttl, and at least 20 s, after its
// term was lost, the liveness probe fails. If a fenced bucket loses its atomic batches, Lead keeps trying until they are back.
//
// Lead returns only with an error of [Fold.Campaign], which is that of ctx once it has ended.
func (f *Fold) Lead(ctx context.Context, ttl time.Duration, work func(context.Context, *Term) error) error {
	return f.lead(ctx, "", ttl, func(t *elect.Term) error { return work(t.Context(), &Term{t}) })
}

// Elect is like [Fold.Lead] among the processes that pass the same name, but does not fence the bucket. Any number of elections can
// share a bucket with sessions and other writers. name is 1 to 255 bytes of UTF-8, without control characters.
//
// When work is called, the fold has applied all that was written before the process won. The context of a leader that is cut off
// ends before another can win. But nothing stops the writes of a leader that was paused or is slow to return, so two leaders can
// overlap. Make their writes conditional, as Create, Update and Mutate are.
func (f *Fold) Elect(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	if err := owners.CheckName(name); err != nil {
		return fmt.Errorf("election of bucket %q: %w", f.bucket, err)
	}
	return f.lead(ctx, name, ttl, func(t *elect.Term) error { return work(t.Context()) })
}

// resumePoll is how often Lead looks whether a stopped fold has continued.
const resumePoll = 250 * time.Millisecond

func (f *Fold) lead(ctx context.Context, name string, ttl time.Duration, work func(*elect.Term) error) error {
	c := f.newCandidate(name, ttl)
	defer c.Role.Close()
	c.Lingers = true
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l := &leader{candidate: c, cancel: cancel, returned: make(chan struct{})}
	l.overdue, l.giveUp = context.WithCancel(context.Background())
	f.leaders.add(l)
	defer f.leaders.remove(l)
	for ctx.Err() == nil {
		t, err := c.campaign(ctx)
		switch {
		case errors.Is(err, ErrStopped) && f.running.Err() == nil: // the fold waits for an operator
			c.Role.Unfit(ErrStopped)
			_ = backoff.Sleep(ctx, resumePoll) // the loop checks ctx
			c.Role.Unfit(nil)
		case c.waitsForBatches(ctx, err):
			c.Role.Unfit(err)
			_ = backoff.Sleep(ctx, backoff.Shorten(ttl)) // the loop checks ctx
			c.Role.Unfit(nil)
		case err != nil:
			return c.wrap(err)
		case !l.serve(t, work):
			select {
			case <-time.After(ttl):
			case <-ctx.Done():
			case <-f.running.Done():
			}
		}
	}
	return c.wrap(context.Cause(ctx))
}

// waitsForBatches reports whether a campaign has failed because someone has turned off the batches of a fenced bucket.
// On a bucket that was never fenced, the lack of batches is a mistake in the setup, which Lead returns.
func (c *candidate) waitsForBatches(ctx context.Context, err error) bool {
	refusal, ok := errors.AsType[*UnsupportedError](err)
	if !ok || refusal.Setting != "AtomicPublish" {
		return false
	}
	info, err := c.Bucket.Info(ctx)
	return err != nil || info.Fenced
}

// leader is one call of Lead or Elect. A call of Reconcile has one without a candidate, for Close.
type leader struct {
	*candidate
	cancel   context.CancelCauseFunc
	returned chan struct{}
	// overdue ends when Close no longer waits for the work.
	overdue context.Context
	giveUp  context.CancelFunc
}

// leastWorkGrace is how long work may run after its term before the node asks for a restart, if the TTL is shorter.
const leastWorkGrace = 20 * time.Second

// serve calls work, and resigns once that has returned and the term's context has ended. It returns false if work failed before.
func (l *leader) serve(t *elect.Term, work func(*elect.Term) error) (ok bool) {
	l.Resigned = t.Token() // for the next campaign, which begins after this call
	defer t.Resign()
	defer context.AfterFunc(l.overdue, t.Abandon)()
	go l.stepDownIfUnfit(t)
	defer l.Role.Works(max(l.TTL, leastWorkGrace))()
	if err := work(t); err != nil && t.Context().Err() == nil {
		l.Log.Warn("fold: the leader's work failed; resigning", "err", fmt.Sprint(err))
		l.Role.WorkFailed(err)
		return false
	}
	<-t.Context().Done()
	return true
}

// stepDownIfUnfit ends the term of a fold that may no longer lead. The work gets only a TTL, since the same cause may block it.
func (l *leader) stepDownIfUnfit(t *elect.Term) {
	if l.cancelIfUnfit(t.Context(), t) {
		l.Log.Warn("fold: the leader steps down", "err", context.Cause(t.Context()))
	} else if !l.f.follower.Stopped() {
		return
	}
	if backoff.Sleep(t.Beating(), l.TTL) == nil {
		t.Abandon()
	}
}

// leaders has a fold's running calls of Lead, Elect and Reconcile.
type leaders struct {
	wakers owners.Wakers

	mu      sync.Mutex
	running map[*leader]bool
	closed  error
}

func (all *leaders) add(l *leader) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.closed != nil {
		l.cancel(all.closed)
	}
	if all.running == nil {
		all.running = map[*leader]bool{}
	}
	all.running[l] = true
}

func (all *leaders) remove(l *leader) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.running, l)
	close(l.returned)
}

// cancel cancels the running calls and all later ones, and returns the former.
func (all *leaders) cancel(cause error) (running []*leader) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.closed = cause
	for l := range all.running {
		l.cancel(cause)
		running = append(running, l)
	}
	return running
}
