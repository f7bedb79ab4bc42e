package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/fold/condition"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
)

// Term is the time for which this process is a bucket's only writer. It is safe for concurrent use. It is a [WriterOption]
// that presents its token: once another process leads, such a writer's writes fail with a *FencedError.
type Term struct{ t *elect.Term }

// Campaign blocks until this process leads the bucket. Winning installs a new fencing token, so no write of an earlier leader
// is stored afterwards, whatever the clocks say. The fold has then applied all that was written before. On a bucket that was never
// fenced, winning takes six seconds more, as [Fence] does. A fold that is behind, as when its hook fails, catches up before it tries.
//
// A candidate takes over when the leader resigns, or sends no heartbeat for its ttl: whole seconds, from 1 s to 10 min. A token
// that [Fence] installed has no heartbeats, so it ends the term and is replaced after ttl, unless it is "hold".
//
// Campaign outlasts outages. It returns an error when ctx ends and for a denied permission, a *StoppedError if the fold has
// stopped or stops, and [ErrInHook] in a hook. It returns an *UnsupportedError if the bucket can't be fenced, has owned rows, or
// the account has no room for its heartbeats.
//
// It is for advanced use. Prefer Elect, or Lead if the writes must be fenced.
func (f *Fold) Campaign(ctx context.Context, ttl time.Duration) (*Term, error) {
	c := f.newCandidate("", ttl)
	t, err := c.campaign(ctx)
	if err != nil {
		c.Role.Close()
		return nil, c.wrap(err)
	}
	forget, err := f.closeWith(t.Resign)
	context.AfterFunc(t.Context(), func() {
		c.Role.Close()
		t.Resign() // until it returns, Close must wait too
		forget()
	})
	if err != nil {
		t.Cancel(err)
		return nil, c.wrap(err)
	}
	return &Term{t}, nil
}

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

// candidate is one call of Campaign, Lead or Elect.
type candidate struct {
	owners.Candidate
	f *Fold
}

// newCandidate returns a candidate of the named election, or for "" of the fenced one. The caller must close its Role.
func (f *Fold) newCandidate(name string, ttl time.Duration) *candidate {
	c := &candidate{f: f}
	c.Candidate = owners.Candidate{
		Name: name, TTL: ttl, Cursor: func() uint64 { return f.follower.Status().Cursor.Revision() }, Applied: c.applied,
		Tasks: task.Of(f), Wakers: &f.leaders.wakers, Role: f.roles.Campaign(name), Log: f.sink.log,
	}
	if name != "" {
		c.Log = c.Log.With("election", name)
	}
	return c
}

func (c *candidate) wrap(err error) error {
	if c.Name != "" {
		return fmt.Errorf("election %q of bucket %q: %w", c.Name, c.f.bucket, err)
	}
	return fmt.Errorf("campaign for bucket %q: %w", c.f.bucket, err)
}

// campaign returns a term whose context also ends when the fold stops.
func (c *candidate) campaign(ctx context.Context) (_ *elect.Term, err error) {
	f := c.f
	if c.Bucket, err = f.coordinator("campaign"); err != nil {
		return nil, err
	}
	if owned := f.ownedTables(); len(owned) > 0 && c.Name == "" {
		return nil, &UnsupportedError{
			Op: "campaign", Setting: "owner", Detail: fmt.Sprintf("table %s has an owner, and a leader would lock its sessions out", owned[0].Name),
			Advice: "call Elect, which does not fence, or keep owned rows and the leader's rows in two buckets",
		}
	}
	if err := f.checkCanWait(ctx); err != nil {
		return nil, err
	}
	f.keepHeartbeats(c.Bucket)
	ctx, release := f.whileFollowing(ctx)
	t, err := c.winAndCatchUp(ctx)
	if err != nil {
		release()
		return nil, err
	}
	context.AfterFunc(t.Context(), release)
	c.Role.Leads(t.Beating())
	return t, nil
}

// applied waits until the fold has applied a revision, and the node may lead.
func (c *candidate) applied(ctx context.Context, revision uint64) error {
	err := c.f.follower.WaitFor(ctx, revision, func(s *follower.Status) (bool, error) {
		return s.Settled >= revision && !s.LogChanged() && c.f.Barred(condition.Lead) == nil, nil
	})
	if err == nil {
		return nil
	}
	if bar := c.f.Barred(condition.Lead); bar != nil {
		return bar
	}
	return fmt.Errorf("the fold has not applied revision %d (%s)", revision, c.f.fitness().progress())
}

// winAndCatchUp returns a term in which the fold has applied all that was written before.
func (c *candidate) winAndCatchUp(ctx context.Context) (*elect.Term, error) {
	for {
		t, err := c.Campaign(ctx)
		if err != nil {
			return nil, err
		}
		if err = c.catchUp(t); err == nil {
			return t, nil
		}
		if t.Context().Err() == nil { // the other candidates see a leader, so only this count can raise the alert
			c.Role.WorkFailed(fmt.Errorf("catch up before the work: %w", err))
		}
		t.Resign()
		if ctx.Err() != nil || owners.Permanent(err) {
			return nil, cmp.Or(context.Cause(ctx), err)
		}
		c.Role.Unfit(err)
		c.Log.Warn("fold: the winner of an election could not catch up; resigning", "err", fmt.Sprint(err))
		elect.Sleep(ctx, c.TTL/4) // lets another candidate go first
	}
}

// catchUp waits until the fold has applied all that was written before the term.
func (c *candidate) catchUp(t *elect.Term) (err error) {
	ctx, cancel := context.WithTimeout(t.Context(), owners.CatchUpTimeout)
	defer cancel()
	go c.cancelIfUnfit(ctx, t)
	if c.Name == "" {
		err = c.awaitFence(ctx, t.Fence())
	} else {
		err = c.awaitHead(ctx)
	}
	return cmp.Or(context.Cause(t.Context()), err)
}

// awaitHead waits until the fold has applied all that the bucket holds.
func (c *candidate) awaitHead(ctx context.Context) error {
	if _, ok := c.Bucket.(kv.Syncer); ok {
		return c.f.Sync(ctx)
	}
	info, err := c.Bucket.Info(ctx)
	if err != nil {
		return err
	}
	return c.f.WaitApplied(ctx, Seq(info.Last))
}

// awaitFence waits until the fence holds, and the fold has applied all that other writers have stored.
//
// The leader of a log that was re-created or rewound may write for bucket.TermSettles after that change. Such a change ends every watch.
// So the time counts from the opening of the watch that has passed the fence, and has usually passed long ago.
func (c *candidate) awaitFence(ctx context.Context, fence uint64) error {
	won := time.Now()
	last, err := bucket.SettleFirstFence(ctx, c.Bucket, fence)
	if err != nil {
		return err
	}
	if err := c.f.WaitApplied(ctx, Seq(last)); err != nil {
		return err
	}
	unchanged := time.Since(won)
	if s := c.f.follower.Status(); s.Phase == machine.PhaseWatching {
		unchanged = max(unchanged, time.Since(s.Since))
	}
	return backoff.Sleep(ctx, max(bucket.TermSettles-unchanged, 0))
}

// cancelIfUnfit cancels the term once the node has been barred from leading for too long. It returns false if ctx ends first.
func (c *candidate) cancelIfUnfit(ctx context.Context, t *elect.Term) bool {
	const checkEvery = leastStall / 8
	limit := max(c.TTL, leastStall) + c.f.o.Batch.Window
	for fitUntil := time.Now().Add(checkEvery); elect.Sleep(ctx, checkEvery); {
		switch bar := c.f.Barred(condition.Lead); {
		case bar == nil:
			fitUntil = time.Now().Add(checkEvery)
		case bar.Patience == 0 || time.Since(cmp.Or(bar.Finding.Since, fitUntil)) > max(limit, bar.Patience):
			t.Cancel(fmt.Errorf("the node can't lead: %w", bar))
			return true
		}
	}
	return false
}

// Token returns the term's fencing token, for [WithFencingToken].
func (t *Term) Token() string { return t.t.Token() }

// Context returns a context that ends with the term: when another token is installed, no heartbeat has succeeded for the TTL,
// the context of Campaign ends, the fold stops (even if it can continue), or Resign is called. context.Cause returns the reason.
// It may end after another process has taken over, so only fenced writes are exclusive. In [Fold.Lead] it is the context of work.
func (t *Term) Context() context.Context { return t.t.Context() }

// Resign ends the term, so that a candidate can take over without waiting for the TTL. It waits up to a second for NATS.
func (t *Term) Resign() { t.t.Resign() }

func (t *Term) applyWriter(o *writerOptions) { o.token = t.Token() }
