package fold

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// recordSink is the follower.Handler of a projection. It turns the records of a flush into updates of rows, and passes
// those to the tableSink as if a bucket had delivered them.
type recordSink struct {
	*tableSink
	*recordApplier
	counts  *sinkStats   // for the records that are set aside; in a rebuild, those of the projection
	created atomic.Int64 // the stream's creation time, as of the last watch
	// rebuilder is nil in a rebuild or a replay, whose rows are not served.
	rebuilder *projection.Rebuilder

	rows [1]*follower.Batch // the updates of the flush in progress
	recordFlush
}

// recordFlush is the progress of a flush, which a retry goes on from.
type recordFlush struct {
	began    time.Time
	applied  uint64    // records since the last commit
	done     int       // how many records of the current batches are applied
	last     kv.Sample // of those
	setAside []*Rejection
	stored   int // how many of them are committed
	early    earlyStage
	derived  bool // the updates are complete
	rebuilt  bool // they are from a rebuild
}

// earlyStage is the next step of a commit in the middle of a flush.
type earlyStage uint8

const (
	earlyNone earlyStage = iota
	earlyHooks
	earlyCommit
)

// A flush is not extended past either limit.
const (
	extendFor      = 5 * time.Second
	extendSetAside = 4096
)

// Parse does nothing: the meaning of a record depends on those before it.
func (k *recordSink) Parse(*follower.Batch, int) {}

// Derive applies the records.
func (k *recordSink) Derive(ctx context.Context, batches []*follower.Batch, mayExtend bool) (extend bool, err error) {
	if k.derived {
		return false, nil
	}
	rows := k.rows[0]
	k.began = cmp.Or(k.began, time.Now())
	if k.rebuilt = len(batches) > 0 && batches[0].Injected(); k.rebuilt { // these are rows already
		k.tx.rows.Reset()
		rows.Updates = append(rows.Updates, batches[0].Updates...)
	} else if err := k.applyAll(ctx, batches); err != nil {
		return false, err
	} else if mayExtend && !k.tx.rows.Full() && time.Since(k.began) < extendFor && len(k.setAside) < extendSetAside {
		k.done = 0
		return true, nil
	}
	rows.Updates, k.derived = k.tx.rows.AppendUpdates(rows.Updates), true
	k.tableSink.Parse(rows, 0)
	return false, nil
}

func (k *recordSink) Derived() []kv.Update { return k.rows[0].Updates }

// RunHooks runs the tables' hooks on the rows that changed.
func (k *recordSink) RunHooks(ctx context.Context, _ []*follower.Batch) error {
	if err := k.tableSink.RunHooks(ctx, k.rows[:]); err != nil {
		return err
	}
	for _, r := range parsedOf(k.rows[0]).rejected { // later records have read the row
		if r.rej.forPattern() { // they go on reading it: see Rows.ReadsRejected
			continue
		}
		if !k.rebuilt || r.rej.Code == Hook {
			return &ApplyError{Stream: k.stream, SeqNum: r.rej.Revision - 1, final: true, Err: fmt.Errorf("a projected row cannot be rejected: %w", r.rej)}
		}
	}
	return nil
}

// applyAll applies the records that are not done. Small records may write large rows, so it commits whenever the rows are
// full, however few records the flush has.
func (k *recordSink) applyAll(ctx context.Context, batches []*follower.Batch) error {
	for {
		if k.early == earlyNone {
			if full, err := k.applySome(ctx, batches); err != nil || !full {
				return err
			}
			k.rows[0].Updates, k.early = k.tx.rows.AppendUpdates(k.rows[0].Updates), earlyHooks
			k.tableSink.Parse(k.rows[0], 0)
		}
		if k.early == earlyHooks {
			if err := k.RunHooks(ctx, nil); err != nil {
				return err
			}
			k.early = earlyCommit
		}
		if err := k.commitEarly(ctx); err != nil {
			return fmt.Errorf("store apply: %w", err)
		}
		k.publishRows()
		k.early, k.applied, k.stored = earlyNone, 0, len(k.setAside)
	}
}

// applySome applies records until there are no more or the rows are full. It undoes the one that fails.
func (k *recordSink) applySome(ctx context.Context, batches []*follower.Batch) (full bool, err error) {
	if err := k.lock(ctx); err != nil {
		return false, err
	}
	defer k.unlock()
	committed, skip := k.store.Cursor().Revision(), k.done
	k.tx.open = true
	defer func() {
		if p := recover(); p != nil {
			err = &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Panicked: true, Err: k.scrub(fmt.Errorf("panic: %v\n%s", p, debug.Stack()))}
		}
		k.tx.open = false
		if err != nil {
			k.tx.rows.Rollback()
		}
	}()
	for _, b := range batches {
		for i := max(skip, 0); i < len(b.Updates); i++ {
			if k.applied > 0 && k.tx.rows.Full() {
				return true, nil
			}
			u := &b.Updates[i]
			k.tx.rows.Begin(u)
			if final, err := k.applyOne(ctx, committed+k.applied, u); err != nil {
				return false, &ApplyError{Stream: k.stream, SeqNum: committed + k.applied, Err: err, final: final}
			}
			k.applied++
			k.done++
			k.last = kv.Sample{Revision: u.Version.Seq(), UnixNano: u.UnixNano}
			k.timers.Worker.Restart() // a slow batch is not a stuck one
		}
		skip -= len(b.Updates)
	}
	return false, nil
}

// applyOne applies a record, or sets it aside.
func (k *recordSink) applyOne(ctx context.Context, cursor uint64, u *kv.Update) (final bool, err error) {
	if !protocol.RecordIsNext(cursor, u.Version.Seq()) {
		return true, fmt.Errorf("received record %d instead", u.Version.Seq()-1)
	}
	rej, final, err := k.run(u)
	if err = cmp.Or(err, ctx.Err()); err == nil && rej != nil {
		k.setAside = append(k.setAside, rej)
	}
	return final, err
}

// commitEarly commits the rows with the cursor and the identity of the last applied record, as the follower does at the end
// of the flush.
func (k *recordSink) commitEarly(ctx context.Context) (err error) {
	known, err := layout.Log(k.store)
	if err != nil {
		return err
	}
	known.CreatedUnixNano, known.Samples = cmp.Or(known.CreatedUnixNano, k.created.Load()), []kv.Sample{k.last}
	k.timers.Worker.Start(follower.CallCommit)
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: panic: %v\n%s", store.ErrPoisoned, p, debug.Stack())
		}
		k.EndCommit(err)
		k.timers.Worker.Stop()
		k.timers.Worker.Start(follower.CallHook)
	}()
	ops, err := k.BeginCommit(nil, []store.Op{{Key: store.MetaKey(store.MetaLog), Value: known.AppendBytes(nil)}})
	if err != nil {
		return err
	}
	return k.store.Apply(ctx, &store.Batch{Updates: k.Derived(), Ops: ops}, kv.CursorAt(k.last.Revision))
}

func (k *recordSink) BeginCommit(_ []*follower.Batch, ops []store.Op) ([]store.Op, error) {
	for _, rej := range k.setAside[k.stored:] {
		value, _ := rej.AppendBinary(nil) // its code is known
		ops = append(ops, store.Op{Key: projection.SetAsideKey(rej.Revision), Value: value})
	}
	ops, err := k.tableSink.BeginCommit(k.rows[:], ops)
	if err != nil {
		return nil, err
	}
	return k.rebuilder.AppendOrigin(ops, k.store, &k.unread)
}

func (k *recordSink) Publish([]*follower.Batch) {
	k.publishRows()
	for _, rej := range k.setAside {
		if k.stats.warnSetAside.allow() {
			k.log.Warn("fold: record set aside", "record", rej.Revision-1, "code", rej.Code.String(), "err", rej.Detail())
		}
		if f := k.events.Rejected; f != nil {
			f(rej)
		}
	}
	if n := len(k.setAside); n > 0 {
		k.counts.mu.Lock()
		k.counts.setAside, k.counts.setAsideAt = k.counts.setAside+uint64(n), time.Now()
		k.counts.mu.Unlock()
	}
	k.recordFlush = recordFlush{}
	k.unread = projection.Unread{}
}

func (k *recordSink) publishRows() {
	k.rebuilder.OriginSaved()
	k.tableSink.Publish(k.rows[:])
	rows := k.rows[0]
	clear(rows.Updates)
	rows.Updates = rows.Updates[:0]
	rows.Parsed.Reset()
}
