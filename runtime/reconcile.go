package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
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
// includes no other writer's change.
//
// The first pass also calls f with nil for the keys that were deleted in the last 24 hours, up to the table's latest
// 100,000, even if an earlier Reconcile has handled them. For older deletes, see [AfterFirstPass].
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
//
// Use it to remove each resource for which Has is false. While f runs, Has with its context is false only if the bucket
// has no such row: it is true for a row that the node has rejected, and for every key outside the node's scope.
func AfterFirstPass(f func(context.Context) error) ReconcileOption {
	if f == nil {
		return nil
	}
	return reconcileOption(func(c *reconcile.Config) {
		c.Cleanup = func(ctx context.Context) reconcile.Result {
			ctx, end := beginSweep(ctx)
			defer end()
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
	f.noteReconcile(ctx, r.t)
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
func (r *reconciler) listKeys(ctx context.Context, q *reconcile.Queue) error {
	r.t.feed.add(r.sub)
	removedSince, err := r.t.removals.Since(ctx, r.t.store, time.Now())
	if err != nil {
		return err
	}
	for row, err := range r.all(ctx, KeysOnly()).each {
		if err != nil {
			return err
		}
		key, err := r.t.keyText(row.key)
		if err != nil {
			return err
		}
		q.List(key, !row.time.Before(removedSince))
	}
	return r.listUnserved(ctx, q)
}

// publishTimeout bounds a worker's wait for a revision that the fold is about to publish.
const publishTimeout = 5 * time.Second

// work reads a job's row, and calls the function if the job needs that.
func (r *reconciler) work(ctx context.Context, job reconcile.Job) reconcile.Result {
	r.fold.awaitDuty(ctx, condition.Reconcile)
	key := r.t.newKey()
	row, revision, err := r.readRow(ctx, job.Key, key)
	if err != nil {
		return reconcile.Result{Failed: true, Error: fmt.Sprintf("read the row: %v", err)}
	}
	seen := r.digest(row)
	if seen != reconcile.Unknown && !job.Needs(seen) {
		return reconcile.Result{Skipped: true}
	}
	r.awaitPublished(ctx, r.t.store.Cursor().Revision()) // so that Peek and derived values are as new as row
	if ctx.Err() != nil {
		return reconcile.Result{Skipped: true}
	}
	var secrets []proto.Message
	if r.hasSecrets && row != nil {
		secrets = []proto.Message{proto.Clone(row), row} // the function may change row
	}
	call := &reconcileCall{r: r, key: job.Key, seen: seen, given: revision, latest: revision}
	result := callHidingSecrets(context.WithValue(ctx, inReconcile{}, call), secrets, func(ctx context.Context) error {
		return r.f(ctx, key, row)
	})

	call.mu.Lock()
	result.Seen, result.Wrote = call.seen, call.wrote
	latest := call.latest
	call.mu.Unlock()
	if latest != revision { // a writer from NewWriter has not waited, and the older row would look like a change
		r.awaitPublished(ctx, latest)
	}
	return result
}

// readRow parses a NATS key into key, and returns its row, or nil.
func (r *reconciler) readRow(ctx context.Context, text string, key anyKey) (_ proto.Message, revision uint64, err error) {
	if err := r.t.parseKey(text, key); err != nil {
		return nil, 0, err
	}
	row := r.reader()
	_ = r.t.parseKey(text, row.key) // it has just been parsed
	if row, err = row.getRow(ctx); row == nil {
		return nil, 0, err
	}
	defer row.release()
	return row.value.(proto.Message), row.seq, nil
}

// awaitPublished waits for a revision, but not for ever, since the fold may be cut off or adopt another log.
func (r *reconciler) awaitPublished(ctx context.Context, revision uint64) {
	if r.fold.follower.Status().Cursor.Revision() >= revision {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	_ = r.fold.follower.WaitFor(ctx, 0, func(s *follower.Status) (bool, error) { return s.Cursor.Revision() >= revision, nil })
}

// digest returns the digest of a row, which may be nil. It does not depend on the stored form, such as the order of a map.
func (r *reconciler) digest(row proto.Message) reconcile.Digest {
	if row == nil {
		return reconcile.Gone
	}
	b, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(r.t.Normalized(row))
	if err != nil {
		return reconcile.Unknown
	}
	return reconcile.DigestOf(r.seed, b)
}

// inReconcile is the key of the *reconcileCall in the context of a function of Reconcile.
type inReconcile struct{}

// reconcileCall follows the writes of one call of the function. The methods that writers call do nothing on nil.
type reconcileCall struct {
	r     *reconciler
	key   string
	given uint64 // the revision of the row that the function got

	mu     sync.Mutex
	seen   reconcile.Digest
	latest uint64 // the last revision known to hold the row seen
	wrote  bool
}

func reconcileCallOf(ctx context.Context) *reconcileCall {
	c, _ := ctx.Value(inReconcile{}).(*reconcileCall)
	return c
}

// isOwn reports whether a key of b is the one that the call is for.
func (c *reconcileCall) isOwn(b kv.Bucket, key string) bool {
	return key == c.key && gate.SameBucket(b, c.r.fold.source)
}

// mutating records the row that Mutate or a plan has read, so that another writer's rewrite of an equal row is not taken for a change.
// row is nil if there is none.
func (c *reconcileCall) mutating(b kv.Bucket, key string, row proto.Message, at kv.Version) {
	if c == nil || !c.isOwn(b, key) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.r.digest(row) == c.seen {
		c.latest = at.Seq()
	} else { // the function has seen two rows, so it needs another call even if the first one comes back
		c.seen = reconcile.Unknown
	}
}

// writing is called before ops are sent. Its result must be called with the version of the last one, or the error.
func (c *reconcileCall) writing(b kv.Bucket, ops ...kv.BatchOp) (sent func(kv.Version, error)) {
	if c == nil {
		return func(kv.Version, error) {}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wrote = true
	i := slices.IndexFunc(ops, func(op kv.BatchOp) bool { return c.isOwn(b, op.Key) })
	if i < 0 {
		return func(kv.Version, error) {}
	}
	base, written, after := c.baseOf(ops[i]), c.resultOf(ops[i]), uint64(len(ops)-1-i)
	return func(last kv.Version, err error) {
		if err != nil { // if it was stored all the same, it counts as another writer's
			return
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.seen, c.latest = reconcile.AfterWrite(c.seen, base, written), last.Seq()-after
	}
}

// applying is writing for a plan. Its result must be called after the write, even if that fails.
func (c *reconcileCall) applying(w *writer, p *plan.Plan) (sent func()) {
	if c == nil || len(p.Changes) == 0 {
		return func() {}
	}
	own := slices.IndexFunc(p.Changes, func(change plan.Change) bool { return c.isOwn(w.bucket, change.Key) })
	change := &p.Changes[max(own, 0)] // a change of another row only counts as a write
	if change.State == plan.Done {
		return func() {}
	}
	codec, _ := w.desc.compile() // it has compiled for the plan
	before, _, _ := w.decodeChange(change, codec.newKey())
	if row, ok := before.(proto.Message); ok {
		c.mutating(w.bucket, change.Key, row, kv.Revision(change.Old.Revision))
	}
	stored := c.writing(w.bucket, change.Op())
	return func() {
		if change.Revision != 0 {
			stored(kv.Revision(change.Revision), nil)
		}
	}
}

// baseOf returns the digest of the row that op may have been computed from.
func (c *reconcileCall) baseOf(op kv.BatchOp) reconcile.Digest {
	switch op.Kind {
	case kv.BatchUpdate:
		if op.At.Seq() == c.latest {
			return c.seen
		}
	case kv.BatchPut: // the function may have read a newer row from the fold
		row, _, err := store.RowHeader(c.r.t.store, c.key)
		if at := row.Version.Seq(); err == nil && (at == c.given || at == c.latest) {
			return c.seen
		}
	}
	return reconcile.Unknown
}

// resultOf returns the digest of the row that op leaves.
func (c *reconcileCall) resultOf(op kv.BatchOp) reconcile.Digest {
	if op.Kind == kv.BatchDelete {
		return reconcile.Gone
	}
	var rec store.Record
	rec.Value, rec.ContentType = op.Value, op.Put.ContentType
	row, err := c.r.t.DecodeRecord(c.key, rec)
	if err != nil {
		return reconcile.Unknown
	}
	return c.r.digest(row)
}
