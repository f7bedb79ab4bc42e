package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/firstfence"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
)

// Term is the time for which this process is a bucket's only writer. It is safe for concurrent use. It is a [WriterOption]
// that presents its token: once another process leads, such a writer's writes fail with a *FencedError.
type Term struct{ t *elect.Term }

// Campaign blocks until this process leads the bucket. Winning installs a new fencing token, so no write of an earlier leader
// is stored afterwards, whatever the clocks say. The fold has then applied all that was written before. On a bucket that was never
// fenced, winning takes six seconds more, as [Fence] does.
//
// A candidate takes over when the leader resigns, or sends no heartbeat for its ttl: whole seconds, from 1 s to 10 min. A token
// that [Fence] installed has no heartbeats, so it ends the term and is replaced after ttl, unless it is "hold".
//
// Campaign outlasts outages. It returns an error when ctx ends and for a denied permission, a *StoppedError if the fold has
// stopped or stops, and [ErrInHook] in a hook. It returns an *UnsupportedError if the bucket can't be fenced, has owned rows, or
// the account has no room for its heartbeats.
func (f *Fold) Campaign(ctx context.Context, ttl time.Duration) (*Term, error) {
	t, err := f.campaign(ctx, ttl)
	if err != nil {
		return nil, fmt.Errorf("campaign for bucket %q: %w", f.bucket, err)
	}
	return &Term{t}, nil
}

// Lead campaigns again and again, and calls work in each term that this process wins. The context of work ends with the term.
// If work returns nil, the process stays the leader until the term ends. If it fails during its term, Lead logs the error,
// resigns, and leaves the election to the other candidates for ttl.
//
// Lead returns only with an error of [Fold.Campaign], which is that of ctx once it has ended. If the fold stops and can continue
// (Status.Resumable), the term ends, and Lead campaigns again once the fold does.
func (f *Fold) Lead(ctx context.Context, ttl time.Duration, work func(context.Context, *Term) error) error {
	for {
		term, err := f.Campaign(ctx, ttl)
		if errors.Is(err, ErrStopped) && f.running.Err() == nil { // the fold waits for an operator
			if err := backoff.Sleep(ctx, resumePoll); err != nil {
				return fmt.Errorf("lead bucket %q: %w", f.bucket, context.Cause(ctx))
			}
			continue
		}
		if err != nil {
			return err
		}
		if err := work(term.Context(), term); err != nil && term.Context().Err() == nil {
			f.sink.log.Warn("fold: the leader's work failed; resigning", "err", withoutValue(err))
			term.Resign()
			select {
			case <-time.After(ttl):
			case <-ctx.Done():
			case <-f.running.Done():
			}
		}
		<-term.Context().Done()
		term.Resign()
	}
}

// resumePoll is how often Lead looks whether a stopped fold has continued.
const resumePoll = 250 * time.Millisecond

// whileFollowing returns a context that also ends when the fold stops, even if it can continue. The cause is then a *StoppedError.
func (f *Fold) whileFollowing(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		err := f.follower.WaitFor(ctx, 0, func(*follower.Status) (bool, error) { return false, nil })
		if errors.Is(err, follower.ErrStopped) {
			cancel(f.waitError(err))
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (f *Fold) campaign(ctx context.Context, ttl time.Duration) (*elect.Term, error) {
	b, err := f.coordinator("campaign")
	if err != nil {
		return nil, err
	}
	if owned := f.ownedTables(); len(owned) > 0 {
		return nil, &UnsupportedError{
			Op: "campaign", Setting: "owner", Detail: fmt.Sprintf("table %s has an owner, and a leader would lock its sessions out", owned[0].Name),
			Advice: "keep owned rows and the leader's rows in two buckets",
		}
	}
	if err := f.checkCanWait(ctx); err != nil {
		return nil, err
	}
	f.keepHeartbeats(b)
	ctx, release := f.whileFollowing(ctx)
	t, err := f.winAndCatchUp(ctx, b, ttl)
	var forget func()
	if err == nil {
		forget, err = f.closeWith(t.Resign)
	}
	if err != nil {
		release() // ends a term too
		return nil, err
	}
	context.AfterFunc(t.Context(), func() {
		release()
		t.Resign() // until it returns, Close must wait too
		forget()
	})
	return t, nil
}

// catchUpTimeout is how long a winner keeps other candidates waiting while its fold catches up.
const catchUpTimeout = 30 * time.Second

// winAndCatchUp returns a term whose fence the fold has applied. A fold that is far behind catches up before it tries again.
func (f *Fold) winAndCatchUp(ctx context.Context, b owners.Bucket, ttl time.Duration) (*elect.Term, error) {
	for {
		t, err := owners.Campaign(ctx, b, ttl, func() uint64 { return f.follower.Status().Cursor.Revision() }, &f.heartbeats)
		if err != nil {
			return nil, err
		}
		last, err := f.catchUp(t, b)
		if err == nil {
			return t, nil
		}
		t.Resign()
		if err := f.WaitApplied(ctx, last); err != nil {
			return nil, cmp.Or(context.Cause(ctx), err)
		}
	}
}

// catchUp waits until the term's fence holds, and the fold has applied all that other writers have stored. It returns the
// revision to wait for, also with an error.
func (f *Fold) catchUp(t *elect.Term, b owners.Bucket) (Seq, error) {
	ctx, cancel := context.WithTimeout(t.Context(), catchUpTimeout)
	defer cancel()
	if err := backoff.Sleep(ctx, termSettles); err != nil {
		return Seq(t.Fence()), err
	}
	last, err := firstfence.Settle(ctx, b, t.Fence())
	if err != nil {
		return Seq(last), err
	}
	return Seq(last), f.WaitApplied(ctx, Seq(last))
}

// Token returns the term's fencing token, for [WithFencingToken].
func (t *Term) Token() string { return t.t.Token() }

// Context returns a context that ends with the term: when another token is installed, no heartbeat has succeeded for the TTL,
// the context of Campaign ends, the fold stops (even if it can continue), or Resign is called. context.Cause returns the reason.
// It may end after another process has taken over, so only fenced writes are exclusive.
func (t *Term) Context() context.Context { return t.t.Context() }

// Resign ends the term, so that a candidate can take over without waiting for the TTL. It waits up to a second for NATS.
func (t *Term) Resign() { t.t.Resign() }

func (t *Term) applyWriter(o *writerOptions) { o.token = t.Token() }
