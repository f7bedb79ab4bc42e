package follower

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// A fold whose rows are all owned or expiring is not the only copy of anything. It adopts a changed log without a permit, and
// creates a bucket that is gone.

// metaAging holds the creation time of the store's log, in decimal, if that has a maximum age and Config.Owned is set.
const metaAging = "aging"

// agingRecord returns the value of metaAging. That is the stored one until the log's settings have been read.
func (f *Follower) agingRecord() string {
	if f.cfg.Owned == nil {
		return ""
	}
	log, info := f.log.getIdentity(), f.log.latest.Load().info
	created, ages := strconv.FormatInt(log.CreatedUnixNano, 10), info.Retention.MaxAge > 0
	if info.Created.UnixNano() != log.CreatedUnixNano {
		stored, _ := store.Meta(f.cfg.Store, metaAging) // without it, the fold needs a permit
		ages = string(stored) == created || log.AgeLimit > 0
	}
	if !ages {
		return ""
	}
	return created
}

// allTransient reports whether every table and every stored row is owned or expires. It returns false if a read fails.
func (f *Follower) allTransient() bool {
	if f.cfg.Owned == nil || f.cfg.Repair.Mode == repair.Off {
		return false
	}
	all, ages := true, f.agingRecord() != ""
	err := store.EachRow(f.ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		ttl, err := store.TTLOf(f.cfg.Store, key, r.Version.Seq())
		all = f.isTransient(&kv.Update{Key: key, Op: kv.OpPut, Value: r.Value, ContentType: r.ContentType, TTL: ttl}, ages)
		return all, err
	})
	return all && err == nil
}

// isTransient reports whether an update leaves no row that lasts.
func (f *Follower) isTransient(u *kv.Update, logAges bool) bool {
	return u.Op != kv.OpPut || kv.Reserved(u.Key) || layout.Transient(layout.Row{
		Owned: f.cfg.Owned(u), Drops: f.cfg.Tables.KindOf(u.Key) == protocol.RowMirrored, TTL: int64(u.TTL), LogAges: logAges,
	})
}

// transientRecord is the state behind layout.MetaTransient. Only commits use it.
type transientRecord struct {
	// all is true if every row is transient. After a row that lasts, it stays false until the next scan.
	all bool
	// known is false if the next commit must scan the rows. aging is the value of metaAging for which all holds.
	known bool
	aging string
}

// appendTransient appends the op that keeps layout.MetaTransient true after a commit.
func (f *Follower) appendTransient(ops []store.Op, updates []kv.Update, cursor kv.Cursor) []store.Op {
	if f.cfg.Owned == nil {
		return ops
	}
	r, aging := &f.transience, f.agingRecord()
	if !r.known || r.aging != aging {
		*r = transientRecord{all: f.allTransient(), known: true, aging: aging}
	}
	for i := 0; r.all && i < len(updates); i++ {
		r.all = f.isTransient(&updates[i], aging != "")
	}
	op := store.Op{Key: store.MetaKey(layout.MetaTransient), Delete: !r.all}
	if r.all {
		op.Value = []byte(layout.TransientAt(cursor.Revision()))
	}
	return append(ops, op)
}

// repair runs one repair. If that is refused because the log has changed, a fold that needs no permit adopts the log.
func (f *Follower) repair(q repair.Request, report *repair.Report) (repair.Outcome, error) {
	out, err := creatingBucket(f, func() (repair.Outcome, error) {
		*report = repair.Report{}
		return f.repairer.Repair(f.ctx, q, report)
	})
	refused, ok := errors.AsType[*repair.RefusedError](err)
	if !ok || !isLogChange(refused.Cause) {
		return out, err
	}
	if !f.allTransient() && !f.adoptsInMemory() {
		return out, err
	}
	o := f.cfg.Repair
	o.AdoptNewLog = true
	*report = repair.Report{}
	return repair.New(f.cfg.Reader, f.cfg.Store, injector{f: f}, f.cfg.Scope, o).Repair(f.ctx, q, report)
}

func isLogChange(c protocol.Cause) bool {
	return c == protocol.CauseReplaced || c == protocol.CauseRewound
}

func (f *Follower) inMemory() bool { return capability.Of(f.cfg.Store).InMemory }

// lostBucketError is the error of a fold whose bucket is missing, although it has followed that.
type lostBucketError struct {
	error
	hint string
}

func (e *lostBucketError) Unwrap() error { return e.error }

// Hint returns advice for the operator.
func (e *lostBucketError) Hint() string { return e.hint }

// KeepsRowsOfLostBucket reports whether the fold would refuse a new bucket until that has been filled again.
func (f *Follower) KeepsRowsOfLostBucket() bool {
	return f.cfg.Owned == nil && !f.cfg.Repair.AdoptNewLog
}

// ExplainLostBucket adds a hint to an error that says that the bucket is missing, if the fold has followed that. Any
// goroutine may call it.
func (f *Follower) ExplainLostBucket(err error) error {
	followed := f.cfg.Store != nil && f.cfg.Deriver == nil && f.log.getIdentity().CreatedUnixNano != 0
	if !followed || !errors.Is(err, kv.ErrBucketNotFound) || failure.Hint(err) != "" {
		return err
	}
	if f.cfg.CreateBucket != nil && f.allTransient() { // the fold is about to create it
		return err
	}
	const what = "NATS has lost the bucket, or is not the NATS that this node has followed; " +
		"the node does not create it again, since its rows may be the last copy; "
	if f.inMemory() {
		return &lostBucketError{err, what + "create it with fold bucket create, and write the rows again, as with " +
			"fold apply: the node switches once the bucket has most of them, and drops the others; " +
			"or, if the program passes CreateBucket, stop all such nodes and start them afresh"}
	}
	dir := shell.Path(f.cfg.Store.Info().Path)
	return &lostBucketError{err, what + "to keep them, restore the bucket or create it with its earlier settings, " +
		"and then use fold recover; if they are not needed, as after a development server was wiped, stop the " +
		"program and run `mv " + dir + " " + dir + ".old-$(date +%s)`"}
}

// creatingBucket calls use. If the bucket is gone and the fold may create it, it does so and calls use again.
func creatingBucket[T any](f *Follower, use func() (T, error)) (T, error) {
	result, err := use()
	if !errors.Is(err, kv.ErrBucketNotFound) || f.cfg.CreateBucket == nil || !f.allTransient() {
		return result, err
	}
	if failed := f.createBucket(f.ctx); failed != nil {
		return result, fmt.Errorf("%w; creating it again: %w", err, failed)
	}
	return use()
}

// createBucket waits for a random time first, so that most nodes of a large fleet find the bucket that another has created.
func (f *Follower) createBucket(ctx context.Context) error {
	spread := pace.Interval(1, pace.Guard, f.log.latest.Load().info.Consumers)
	if err := backoff.Sleep(ctx, jitter.Below(spread)); err != nil {
		return err
	}
	return f.cfg.CreateBucket(ctx)
}
