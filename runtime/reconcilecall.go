package fold

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/condition"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// publishTimeout bounds a worker's wait for a revision that the fold is about to publish.
const publishTimeout = 5 * time.Second

// work reads a job's row, and calls the function if the job needs that.
func (r *reconciler) work(ctx context.Context, job reconcile.Job) reconcile.Result {
	r.fold.awaitDuty(ctx, condition.Reconcile)
	key := r.t.newKey()
	row, revision, err := r.readRow(ctx, job.Key, key)
	if err != nil {
		return reconcile.Result{Outcome: reconcile.Outcome{Failed: true}, Error: fmt.Sprintf("read the row: %v", err)}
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
	b, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(row)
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
	return key == c.key && sameBucket(b, c.r.fold.source)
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
