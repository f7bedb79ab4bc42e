package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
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

// candidate is one call of Campaign, Lead, Elect or Lock.
type candidate struct {
	sessions.Candidate
	f *Fold
}

// newCandidate returns a candidate of the named election, or for "" of the fenced one. The caller must close its Role.
func (f *Fold) newCandidate(name string, ttl time.Duration) *candidate {
	c := f.unlistedCandidate(name, ttl)
	c.Role = f.roles.Campaign(name)
	if name != "" {
		c.Log = c.Log.With("election", name)
	}
	return c
}

// unlistedCandidate returns a candidate that has no Role, so that neither the status nor the metrics show it.
func (f *Fold) unlistedCandidate(name string, ttl time.Duration) *candidate {
	c := &candidate{f: f}
	c.Candidate = sessions.Candidate{
		Name: name, TTL: ttl, Cursor: func() uint64 { return f.follower.Status().Cursor.Revision() },
		Unapplied: c.unapplied, Applied: c.applied, Tasks: core.Tasks(f), Log: f.sink.log,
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
	ctx, release := f.whileFollowing(context.WithValue(ctx, inTerm{}, true))
	t, err := c.winAndCatchUp(ctx)
	if err != nil {
		release()
		return nil, err
	}
	context.AfterFunc(t.Context(), release)
	c.Role.Leads(t.Beating())
	return t, nil
}

// ordinaryLag is how far a node may be behind when it claims a lock. If it had to apply the last holder's writes first,
// that holder's node would win every race.
const ordinaryLag = 500 * time.Millisecond

func (c *candidate) unapplied() uint64 {
	if s := c.f.follower.Status(); !s.BehindSince.IsZero() && time.Since(s.BehindSince) > ordinaryLag {
		return s.Head
	}
	return 0
}

// applied waits until the fold has applied a revision, and the node may lead.
func (c *candidate) applied(ctx context.Context, revision uint64) error {
	if c.f.follower.Status().Settled < revision {
		defer c.f.follower.SkipWindows(ctx)()
	}
	err := c.f.follower.WaitFor(ctx, revision, func(s *follower.Status) (bool, error) {
		return s.Settled >= revision && !s.LogChanged() && c.f.Barred(condition.Lead) == nil, nil
	})
	if err == nil {
		return nil
	}
	if bar := c.f.Barred(condition.Lead); bar != nil {
		return bar
	}
	return fmt.Errorf("the node has not applied revision %d (%s)", revision, c.f.fitness().progress())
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
		if ctx.Err() != nil || sessions.Permanent(err) || c.Tries() {
			return nil, cmp.Or(context.Cause(ctx), err)
		}
		c.Role.Unfit(err)
		c.Log.Warn("fold: the winner of an election could not catch up; resigning", "err", fmt.Sprint(err))
		elect.Sleep(ctx, c.TTL/4) // lets another candidate go first
	}
}

// catchUp waits until the fold has applied all that was written before the term.
func (c *candidate) catchUp(t *elect.Term) (err error) {
	ctx, cancel := context.WithTimeout(t.Context(), sessions.CatchUpTimeout)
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
		s := c.f.fitness()
		unfit := s.Barred(condition.Lead)
		if unfit == nil {
			fitUntil = time.Now().Add(checkEvery)
		}
		for _, bar := range []*condition.Bar{unfit, s.Barred(condition.KeepTerm)} {
			if bar != nil && (bar.Patience == 0 || time.Since(cmp.Or(bar.Finding.PatienceFrom, fitUntil)) > max(limit, bar.Patience)) {
				t.Cancel(fmt.Errorf("the node can't lead: %w", bar))
				return true
			}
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
//
// Elect returns an *UnsupportedError if the leader's work reconciles a table under a scope that has none of this
// node's rows. Each scope needs a name of its own.
func (f *Fold) Elect(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	if err := sessions.CheckName(name); err != nil {
		return fmt.Errorf("election of bucket %q: %w", f.bucket, err)
	}
	return f.lead(ctx, name, ttl, func(t *elect.Term) error { return work(t.Context()) })
}

// resumePoll is how often Lead looks whether a stopped fold has continued.
const resumePoll = 250 * time.Millisecond

func (f *Fold) lead(ctx context.Context, name string, ttl time.Duration, work func(*elect.Term) error) error {
	f.warnOfScopedElection(name)
	c := f.newCandidate(name, ttl)
	defer c.Role.Close()
	ctx, l, returned := c.newLeader(c.compareScopes(ctx))
	defer returned()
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

// leader is one call of Lead, Elect or Lock. A call of Reconcile has one without a candidate, for Close.
type leader struct {
	*candidate
	cancel   context.CancelCauseFunc
	returned chan struct{}
	// overdue ends when Close no longer waits for the work.
	overdue context.Context
	giveUp  context.CancelFunc
}

// newLeader registers a call, so that Close ends its context and waits for returned. Its terms last until it resigns.
func (c *candidate) newLeader(ctx context.Context) (_ context.Context, _ *leader, returned func()) {
	c.Lingers = true
	ctx, cancel := context.WithCancelCause(ctx)
	l := &leader{candidate: c, cancel: cancel, returned: make(chan struct{})}
	l.overdue, l.giveUp = context.WithCancel(context.Background())
	c.f.leaders.add(l)
	return ctx, l, func() {
		c.f.leaders.remove(l)
		cancel(nil)
	}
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

// leaders has a fold's running calls of Lead, Elect, Lock and Reconcile.
type leaders struct {
	locks sessions.Locks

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
