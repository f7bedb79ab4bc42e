package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"time"

	"github.com/typedfold/fold/internal/fold/condition"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// Reconcile does outside work for each row. It waits until the fold has caught up, calls f for every key, and then for each key
// whose row changes. row is f's own copy of the current row, or nil once that is gone. Changes that come quickly share one call,
// and the fold never waits for f.
//
// f must be idempotent. It runs concurrently for different keys (see [Workers]), but never for one key, even across several calls
// of Reconcile on the table. After an error or a panic the key is tried again (see [RetryBackoff]), sooner if its row changes.
// f may also return [CallAgainAfter]. Status.Reconcilers shows the keys that fail.
//
// A write that leaves the row equal causes no call. Nor does f's update of its own row, if it is made with f's context and
// includes no other writer's change. A row that was deleted before Reconcile began gets no call; see [AfterFirstPass].
//
// A node makes no calls while it can't apply updates, its store is damaged, or a table is unusable. If that lasts for 10 s,
// Reconcile returns the reason, so that another node can take over. An outage of NATS does not end it.
//
// Otherwise it returns the error of ctx, or one that matches [ErrStopped] when the fold is closed or stops for good. It first ends
// the context of the running calls, and waits for them. To run it on one node at a time, call it within [Fold.Elect].
//
//go:noinline
func (t *Table[K, V]) Reconcile(ctx context.Context, f func(ctx context.Context, key K, row V) error, opts ...ReconcileOption) error {
	var untyped reconcileFunc
	if f != nil {
		untyped = func(ctx context.Context, key anyKey, row any) error {
			v, _ := row.(V)
			return f(ctx, *key.(*K), v)
		}
	}
	return t.v.reconcile(ctx, untyped, opts)
}

// Reconcile calls f for every key, and then for each key whose row changes; see Table.Reconcile.
func (t *UnorderedTable[K, V]) Reconcile(ctx context.Context, f func(ctx context.Context, key K, row V) error, opts ...ReconcileOption) error {
	return t.t.Reconcile(ctx, f, opts...)
}

// ReconcileOption configures a Reconcile.
type ReconcileOption interface{ applyReconcile(*reconcile.Config) }

type reconcileOption func(*reconcile.Config)

func (f reconcileOption) applyReconcile(c *reconcile.Config) { f(c) }

// Workers sets on how many keys Reconcile works at once. The default is 4.
func Workers(n int) ReconcileOption {
	return reconcileOption(func(c *reconcile.Config) { c.Workers = n })
}

// RetryBackoff sets the pause after a key's first failure, and the limit up to which it doubles. The defaults are 1 s and 5 min.
func RetryBackoff(first, longest time.Duration) ReconcileOption {
	return reconcileOption(func(c *reconcile.Config) { c.FirstBackoff, c.LongestBackoff = first, longest })
}

// AfterFirstPass has Reconcile call f once each key that it found at its start has been tried. f is retried like a key.
func AfterFirstPass(f func(context.Context) error) ReconcileOption {
	if f == nil {
		return nil
	}
	return reconcileOption(func(c *reconcile.Config) {
		c.Cleanup = func(ctx context.Context) reconcile.Result {
			return callHidingSecrets(ctx, nil, f)
		}
	})
}

// CallAgainAfter returns the error with which a function of Reconcile succeeds, and asks for another call after d.
// A function that keeps asking for less than 10 ms is slowed down and shown like one that fails.
func CallAgainAfter(d time.Duration) error { return reconcile.Again(d) }

func reconcileConfig(opts []ReconcileOption) (c reconcile.Config, err error) {
	c.Limits = reconcile.Limits{Workers: 4, FirstBackoff: time.Second, LongestBackoff: 5 * time.Minute}
	for _, opt := range opts {
		if opt != nil {
			opt.applyReconcile(&c)
		}
	}
	switch {
	case c.Workers < 1:
		err = fmt.Errorf("option Workers(%d): want at least 1", c.Workers)
	case c.FirstBackoff <= 0 || c.LongestBackoff < c.FirstBackoff:
		err = fmt.Errorf("option RetryBackoff(%v, %v): want 0 < first <= longest", c.FirstBackoff, c.LongestBackoff)
	}
	return c, err
}

type reconcileFunc func(ctx context.Context, key anyKey, row any) error

// reconciler is one call of Reconcile.
type reconciler struct {
	*view
	fold       *Fold
	f          reconcileFunc
	sub        *subscription
	seed       maphash.Seed
	hasSecrets bool
}

//go:noinline
func (v *view) reconcile(ctx context.Context, f reconcileFunc, opts []ReconcileOption) error {
	fold := v.t.feed.fold.Load()
	c, err := reconcileConfig(opts)
	switch {
	case err != nil:
	case f == nil:
		err = errors.New("the function is nil")
	case v.snap != nil:
		err = errors.New("a table of a snapshot does not change")
	case fold == nil:
		err = ErrNotStarted
	default:
		r := &reconciler{view: v, fold: fold, f: f, seed: maphash.MakeSeed(), hasSecrets: secret.Has(v.t.New().ProtoReflect().Descriptor())}
		err = r.run(ctx, c)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return fmt.Errorf("reconcile table %s: %w", v.t.Name, err)
}

func (r *reconciler) run(ctx context.Context, c reconcile.Config) error {
	f := r.fold
	if err := cmp.Or(context.Cause(f.running), f.leaveHook(ctx)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(f.running, func() { cancel(context.Cause(f.running)) })()
	// Close ends the calls and waits for them, as it does for a leader's work.
	work := &leader{cancel: cancel, returned: make(chan struct{}), giveUp: func() {}}
	f.leaders.add(work)
	defer f.leaders.remove(work)
	go func() { cancel(r.awaitLastingBar(ctx)) }()

	r.sub = &subscription{inbox: reconcile.NewInbox(), changesRow: r.t.changesRow}
	defer r.t.feed.remove(r.sub)
	defer context.AfterFunc(ctx, func() { r.t.feed.remove(r.sub) })() // a call may hang while the table goes on changing
	c.Current, c.List, c.Work = f.waitCurrent, r.listKeys, r.work
	c.Inbox, c.Log = r.sub.inbox, f.sink.log.With("table", r.t.Name)
	err := r.t.feed.reconcilers.Run(ctx, c)
	return cmp.Or(context.Cause(ctx), err)
}

// longestCatchUpPause limits the pause of waitCurrent between its attempts.
const longestCatchUpPause = 10 * time.Second

// waitCurrent waits until the fold has caught up and its rows can be trusted, or ctx ends.
func (f *Fold) waitCurrent(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if f.follower.CatchUp(ctx) == nil && f.Barred(condition.TrustRows) == nil {
			break
		}
		pause := backoff.Double(resumePoll, attempt, longestCatchUpPause)
		_ = backoff.Sleep(ctx, backoff.Shorten(pause)) // the loop checks ctx
		f.awaitDuty(ctx, condition.TrustRows)
	}
	return ctx.Err()
}

// awaitDuty waits until nothing bars a duty, or ctx ends. It sends no request.
func (f *Fold) awaitDuty(ctx context.Context, duty condition.Duty) {
	for ctx.Err() == nil && f.Barred(duty) != nil {
		_ = backoff.Sleep(ctx, resumePoll) // the loop checks ctx
	}
}

// reconcilePatience is how long Reconcile may be barred before it returns.
const reconcilePatience = 10 * time.Second

// awaitLastingBar returns an error once Reconcile has been barred for reconcilePatience, or ctx has ended. It has no timer
// while the node is fit.
func (r *reconciler) awaitLastingBar(ctx context.Context) error {
	f := r.fold
	barred := func(*follower.Status) (bool, error) { return f.Barred(condition.Reconcile) != nil, nil }
	for noticed := time.Now(); ctx.Err() == nil; {
		switch bar := f.Barred(condition.Reconcile); {
		case bar == nil:
			_ = f.follower.WaitFor(ctx, 0, barred) // a fold that has stopped is barred, and the loop checks ctx
			noticed = time.Now()
		case time.Since(cmp.Or(bar.Finding.Since, noticed)) < reconcilePatience:
			_ = backoff.Sleep(ctx, resumePoll) // the loop checks ctx
		case f.follower.Stopped():
			return f.waitError(follower.ErrStopped)
		default:
			return bar
		}
	}
	return context.Cause(ctx)
}

// listKeys subscribes to the changes, and then lists the keys.
func (r *reconciler) listKeys(ctx context.Context, add func(key string)) error {
	r.t.feed.add(r.sub)
	for row, err := range r.all(ctx, KeysOnly()).each {
		if err != nil {
			return err
		}
		key, err := r.t.keyText(row.key)
		if err != nil {
			return err
		}
		add(key)
	}
	return nil
}
