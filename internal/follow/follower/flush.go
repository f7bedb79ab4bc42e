package follower

import (
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// flushState is the flush in progress.
type flushState struct {
	batches      []*Batch
	lastID       uint64 // of its batches
	mayExtend    bool
	reloads      bool
	merged       []kv.Update
	ops          []store.Op
	pendingAudit kv.PendingAudit // as last committed
	stored, want records         // as last committed, and to commit
	hooks, store time.Duration
	attempt      attempt
	absences     map[uint64]absence // by revision
	// replacedAt is the highest revision that replaces a value which this flush or an earlier one may have omitted.
	replacedAt uint64
}

var errGoexit = errors.New("a hook ended its goroutine, as t.Fatal does")

func (f *Follower) worker() {
	defer close(f.workerDone)
	for job := range f.work {
		f.post(jobEnded{job()})
	}
}

// startFlush takes the flush's batches from the queue. On a retry it takes only those that are new.
func (f *Follower) startFlush(flush machine.Flush) {
	f.flush.mayExtend, f.flush.attempt = flush.MayExtend, f.attemptAt(flush)
	for _, id := range flush.Batches[len(f.flush.batches):] {
		f.flush.batches, f.flush.lastID = append(f.flush.batches, f.batches[id]), id
		delete(f.batches, id)
	}
}

func (f *Follower) runHooks() machine.Input {
	began := f.cfg.Watchdog.Worker.Start(CallHook)
	if r := retrierOf(&f.cfg); r != nil {
		r.BeginAttempt(f.flush.attempt.failures, Asker{f})
	}

	// Nothing can undo a runtime.Goexit, and without its worker the follower can only stop.
	returned := false
	defer func() {
		if !returned {
			f.cfg.Watchdog.Worker.Stop()
			f.post(jobEnded{machine.HooksDone{Err: errGoexit, Fatal: true}})
		}
	}()

	extend, err := false, f.prepareInjected()
	if err == nil && f.cfg.Deriver != nil {
		extend, err = f.cfg.Deriver.Derive(f.ctx, f.flush.batches, f.flush.mayExtend)
	}
	if extend {
		f.log.sample(f.flush.batches)
		f.recycle()
	} else if err == nil {
		err = f.cfg.Handler.RunHooks(f.ctx, f.flush.batches)
	}
	returned = true
	f.flush.hooks += time.Since(began)
	f.cfg.Watchdog.Worker.Stop()
	return machine.HooksDone{Err: err, Fatal: err != nil && f.cfg.Fatal(err), Transient: f.transient(err), Extend: extend}
}

func (f *Follower) applyStore(flush machine.Flush) machine.Input {
	began := f.cfg.Watchdog.Worker.Start(CallCommit)
	err := f.apply(flush)
	f.flush.store += time.Since(began)
	f.cfg.Watchdog.Worker.Stop()
	fatal := errors.Is(err, store.ErrPoisoned) || errors.Is(err, store.ErrClosed) || errors.Is(err, errPanicked)
	return machine.StoreDone{Err: err, Fatal: fatal, Transient: f.transient(err)}
}

var errPanicked = errors.New("panicked")

func (f *Follower) apply(flush machine.Flush) (err error) {
	b := store.Batch{Bulk: flush.Bulk}
	switch n := len(f.flush.batches); {
	case f.cfg.Deriver != nil:
		b.Updates = f.cfg.Deriver.Derived()
	case n == 0: // a cursor alone
	case n == 1:
		b.Updates = f.flush.batches[0].Updates
	default:
		f.flush.merged = f.flush.merged[:0]
		for _, batch := range f.flush.batches {
			f.flush.merged = append(f.flush.merged, batch.Updates...)
		}
		b.Updates = f.flush.merged
	}
	ops := f.log.appendOps(f.flush.ops[:0], f.flush.batches)
	if flush.PendingAudit != f.flush.pendingAudit {
		ops = append(ops, store.Op{Key: store.MetaKey(store.MetaPendingAudit), Value: flush.PendingAudit.AppendBytes(nil)})
	}
	auditBegins := f.flush.pendingAudit.Why == 0 && flush.PendingAudit.Why != 0
	if ops, err = layout.AppendComplete(ops, f.cfg.Store, flush.Cursor, auditBegins); err != nil {
		return fmt.Errorf("read the store's records: %w", err)
	}
	if ops, err = f.appendSafety(ops, flush); err != nil {
		return fmt.Errorf("read the store's records: %w", err)
	}
	ops = f.flush.stored.appendOps(ops, f.flush.want)
	if ops, err = f.appendCensusOps(ops, flush.Cursor.Revision()); err != nil {
		return fmt.Errorf("read the records of delete markers: %w", err)
	}
	ops = f.appendTransient(ops, b.Updates, flush.Cursor)
	if f.cfg.Deriver == nil {
		if ops, err = f.notes.appendOps(ops, f.cfg.Store, f.cfg.Tables, f.flush.batches); err != nil {
			return fmt.Errorf("read the marks of unconfirmed rows: %w", err)
		}
		if ops, err = f.appendDeletes(ops); err != nil {
			return fmt.Errorf("read the record of deletes: %w", err)
		}
		if err := f.noteMarkedGraves(b.Updates); err != nil {
			return fmt.Errorf("read the records of TTLs: %w", err)
		}
		ops = f.appendNextDeadline(ops, b.Updates, flush.Cursor)
	}
	if f.cfg.Journal != nil {
		page := f.pageInFlush()
		f.cfg.Journal(Upcoming{
			IsPage: page != nil, FillsNewStore: page != nil && page.fillsNewStore,
			Cursor: flush.Cursor, Log: f.log.getIdentity().CreatedUnixNano, Reloads: f.flush.reloads,
			HasTTLs: f.notes.hasTTLs, OwesAudit: flush.PendingAudit.Why != 0,
		})
	}
	defer func() { f.cfg.Handler.EndCommit(err) }()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("store apply %w: %v\n%s", errPanicked, p, debug.Stack())
		}
	}()
	if ops, err = f.cfg.Handler.BeginCommit(f.flush.batches, ops); err != nil {
		return err
	}
	f.flush.ops, b.Ops = ops, ops
	if err := f.cfg.Store.Apply(f.ctx, &b, flush.Cursor); err != nil {
		return fmt.Errorf("store apply: %w", err)
	}
	f.flush.pendingAudit, f.flush.stored = flush.PendingAudit, f.flush.want
	f.noteCommit(flush)
	return nil
}

// noteCommit updates what the follower derives from the committed updates.
func (f *Follower) noteCommit(flush machine.Flush) {
	f.notes.committed()
	f.deleted.committed()
	f.baselines.committed()
	f.safetyCommitted(flush)
	newest := f.newestRow.Load()
	for _, b := range f.flush.batches {
		for i := range b.Updates {
			newest = max(newest, b.Updates[i].Version.Seq())
		}
	}
	f.newestRow.Store(newest)
	for _, b := range f.flush.batches {
		f.noteExpiries(b.Updates)
		f.noteUnknownKeys(b.Updates, flush.Cursor)
	}
	takesPages := f.cfg.HasPeers && layout.Doubt(flush.PendingAudit) != 0 && f.keepsRowsAt(flush.Cursor)
	maySettle := takesPages || f.fill.paging.Load() > 0
	mayReread := f.audits.running.Load() && (f.mirrors() || f.latestExpired() != layout.NotOnlyTTLs)
	f.deletes.committed(f.flush.batches, flush.Cursor.Revision(), maySettle || mayReread)
	if f.sweeper == nil {
		return
	}
	f.noteTTLs()
	for _, b := range f.flush.batches {
		f.sweeper.rows.Add(b.Updates)
		f.notes.graves.forget(b)
		if len(b.notes()) > 0 { // deadlines may have changed
			f.sweeper.rows.Reset()
		}
	}
}

// settledAt returns the settled revision once the flush in progress is committed with a cursor.
func (f *Follower) settledAt(cursor kv.Cursor) uint64 {
	if f.cfg.Deriver != nil { // a stream overwrites nothing
		return cursor.Revision()
	}
	c := settle.Commit{Before: f.draft.Settled, ReplacedAt: f.flush.replacedAt, Cursor: cursor.Revision()}
	for _, b := range f.flush.batches {
		c.Delivered = max(c.Delivered, b.settled)
	}
	return c.Settled()
}

// flushCommitted reports a committed flush and recycles its batches.
func (f *Follower) flushCommitted(c machine.Committed) {
	w := &f.flush
	f.draft.flushed, f.draft.Settled = max(f.draft.flushed, w.lastID), f.settledAt(c.Flush.Cursor)
	f.fill.settled = max(f.fill.settled, f.m.Doubts().LimitSettled(f.draft.Settled))
	f.draft.bytes += uint64(c.Flush.Bytes)
	f.draft.updates, f.consistency.committing = f.draft.updates+uint64(c.Flush.Updates), false
	if f.draft.Settled < w.replacedAt && f.watch != nil && f.watch.whole != nil {
		f.watch.whole.Require(w.replacedAt) // the watch knows nothing of omitted values
	}
	f.cfg.Handler.Publish(w.batches)
	if f.cfg.Store == nil {
		f.log.sample(w.batches)
	}
	if fn := f.cfg.Events.Committed; fn != nil {
		fn(Commit{
			Cursor: c.Flush.Cursor, Moved: c.Moved, Identity: f.log.getIdentity(),
			Updates: c.Flush.Updates, Bytes: c.Flush.Bytes, Hooks: w.hooks, Store: w.store,
		})
	}
	idle := f.pending.Load() == 0 && len(f.batches) == 0 && !slices.ContainsFunc(w.batches, (*Batch).Injected)
	f.recycle()
	if idle {
		f.pool.dropLarge()
		w.merged, w.ops = ifSmall(w.merged), ifSmall(w.ops)
		if s, ok := f.cfg.Handler.(Shrinker); ok {
			s.Shrink()
		}
	}
	clear(w.merged)
	clear(w.ops)
	*w = flushState{
		batches: w.batches[:0], merged: w.merged[:0], ops: w.ops[:0],
		pendingAudit: w.pendingAudit, stored: w.stored, replacedAt: w.replacedAt,
	}
}

// ifSmall returns buf if it is small enough to keep while idle, or else nil.
func ifSmall[T any](buf []T) []T {
	if cap(buf) > maxIdleUpdates {
		return nil
	}
	return buf
}

func (f *Follower) recycle() {
	for _, batch := range f.flush.batches {
		batch.injected.end(nil)
		f.pool.put(batch)
	}
	clear(f.flush.batches)
	f.flush.batches = f.flush.batches[:0]
}

// transient reports whether a flush that failed with err is retried without limit.
func (f *Follower) transient(err error) bool {
	permanent := errors.Is(err, store.ErrCorrupt) || errors.Is(err, store.ErrFormat) || errors.Is(err, store.ErrReadOnly)
	return f.cfg.KeepRetrying && !permanent
}

// logFailureEvery thins out the log of a flush that keeps failing to about one line a minute.
const logFailureEvery = 10

// attemptDone reports the result of one attempt at a flush's hooks or commit.
func (f *Follower) attemptDone(err error) {
	f.draft.FlushErr = err
	n := f.m.Failures()
	if err == nil {
		if n > 0 {
			f.cfg.Logger.Info("fold: flush recovered", "failures", n)
		}
		return
	}
	n++
	if fn := f.cfg.Events.FlushFailed; fn != nil {
		fn(err, n)
	}
	if n <= f.cfg.Limits.MaxFailures || n%logFailureEvery == 0 {
		f.cfg.Logger.Warn("fold: flush failed", "failures", n, "err", err, "hint", failure.Hint(err))
	}
}
