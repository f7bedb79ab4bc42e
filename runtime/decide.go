package runtime

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Decide calls f with a snapshot of the rows, and appends the records that it returns as one batch, provided that the stream
// has no record that the snapshot lacks. It waits until they are applied on this node, and returns the cursor after them.
// Generated code wraps it.
//
// If another writer was faster, Decide catches up and tries again, until ctx is done. It calls f again only if a row, range
// or index entry that f read has changed. So f must read through its argument only, and must not keep it or call Decide.
//
// Calls on one projection wait for it to be hydrated, and are decided one at a time, in order of arrival. Those that wait
// share a batch: f then sees the effects of the decisions before it, whose Row.Time is still a guess.
//
// Decide tries apply on the records first. If that fails or panics, nothing is appended, and the error is an [*ApplyError].
// A record that apply rejects is appended and set aside, unless the stream has ON_REJECT_HALT.
//
// If f returns an error or no records, nothing is appended. Before it returns that result, Decide confirms that f did not
// read stale rows: the result reflects every append that completed before the call.
//
// If the stream has an event that the schema lacks, the rows may be wrong. Decide then fails with [ErrUnknownEvent].
//
// A lost reply is resolved by reading the stream back. If that is not possible before ctx is done, the error matches
// [ErrOutcomeUnknown]. An [*AppendedError] means that the records are in the stream. After any other error they are not.
// Such an error matches [ErrNotWritten] if the server could not be reached, or ctx has ended.
func Decide[E proto.Message, V any](ctx context.Context, p *Projection, at func(*Snapshot) V, f func(V) ([]E, error)) (Seq, error) {
	return p.decide(ctx, func(s store.Snapshot) ([][]byte, error) {
		records, err := f(at(&Snapshot{s: s}))
		if err != nil {
			return nil, err
		}
		return rowcodec.EncodeRecords(p.codec, records)
	})
}

func (p *Projection) decide(ctx context.Context, f func(store.Snapshot) ([][]byte, error)) (Seq, error) {
	ctx, cancel := p.untilStopped(ctx)
	defer cancel()
	r := p.decider.Decide(ctx, f)
	end := Seq(r.End)
	switch {
	case r.Start == r.End:
		return end, r.Err
	case r.Err != nil:
		return end, &AppendedError{End: end, Err: cmp.Or(context.Cause(p.running), r.Err)}
	}
	own := store.IterOptions{Lower: projection.SetAsideKey(r.Start + 1), Upper: projection.SetAsideKey(r.End + 1)}
	for rej, err := range p.setAside(context.Background(), own) {
		if err == nil {
			err = rej
		}
		return end, &AppendedError{End: end, Err: err}
	}
	return end, nil
}

// untilStopped returns a context that also ends when the fold stops.
func (f *Fold) untilStopped(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(f.running, func() { cancel(context.Cause(f.running)) })
	return ctx, func() { stop(); cancel(nil) }
}

// currentSnapshot returns rows of the current version that lack no event.
func (p *Projection) currentSnapshot(ctx context.Context) (store.Snapshot, error) {
	err := p.WaitHydrated(ctx)
	if err == nil {
		err = p.WaitApplied(ctx, Seq(0)) // waits while a changed stream is adopted
	}
	if err = cmp.Or(p.stoppedError(), err); err != nil {
		return nil, err
	}
	snap, err := p.snapshot()
	if err != nil {
		return nil, err
	}
	if err := p.rebuilder.UnknownEvent(); err != nil { // after the snapshot, so that it covers all of its records
		_ = snap.Close() // nothing was read
		return nil, err
	}
	return snap, nil
}

// waitFor waits until the rows have reached a cursor.
func (p *Projection) waitFor(ctx context.Context, cursor uint64) error {
	if err := p.WaitApplied(ctx, Seq(cursor)); err != nil {
		return cmp.Or(p.stoppedError(), err)
	}
	return nil
}

func (p *Projection) stoppedError() error {
	if s := p.follower.Status(); s.Err != nil || p.running.Err() != nil {
		return &StoppedError{Cursor: s.Cursor, Err: s.Err}
	}
	return nil
}

// liveSince returns when the current watch opened or was hydrated, or zero if there is none.
func (p *Projection) liveSince() time.Time {
	if s := p.follower.Status(); s.Phase == machine.PhaseWatching {
		return s.Since
	}
	return time.Time{}
}

// AppendedError reports that the records of a Decide are in the stream, but not all applied on this node. Don't repeat the
// decision. Err is why the wait ended, or the [*Rejection] of a record that was set aside.
type AppendedError struct {
	// End is the cursor after the records.
	End Seq
	Err error
}

func (e *AppendedError) Error() string {
	return fmt.Sprintf("decide: appended up to record %d, but not applied: %v", e.End-1, e.Err)
}

func (e *AppendedError) Unwrap() error { return e.Err }

// trial applies the records of decisions before they are appended. It is for one goroutine at a time.
type trial struct {
	*recordApplier
	sink    *tableSink
	entries map[*table]*index.Writer
}

// try implements projection.Decider.Try.
func (t *trial) try(ctx context.Context, in projection.Trial) ([]store.Op, error) {
	if err := t.lock(ctx); err != nil {
		return nil, fmt.Errorf("decide: %w", context.Cause(ctx))
	}
	defer t.unlock()
	t.tx.rows.Use(in.Rows)
	t.tx.open = true
	defer func() { t.tx.open = false; t.tx.rows.Use(nil) }()
	for i := range in.Records {
		if err := t.applyOne(&in.Records[i]); err != nil {
			err.SeqNum, err.Stream, err.tried = in.Records[i].Version.Seq()-1, t.stream, true
			return nil, fmt.Errorf("decide: nothing was appended: %w", err)
		}
	}
	if in.RowTime == 0 {
		return nil, nil
	}
	if t.tx.rows.Full() {
		return nil, projection.ErrNoRoom
	}
	ops, err := t.changes(ctx, in)
	if err != nil {
		return nil, fmt.Errorf("decide: %w", err)
	}
	return ops, nil
}

func (t *trial) applyOne(u *kv.Update) (failure *ApplyError) {
	defer func() {
		if p := recover(); p != nil {
			failure = &ApplyError{Panicked: true, Err: t.scrub(fmt.Errorf("panic: %v\n%s", p, debug.Stack()))}
		}
	}()
	t.tx.rows.Begin(u)
	t.unread = projection.Unread{}
	if _, _, err := t.run(u); err != nil {
		return &ApplyError{Err: err}
	}
	if err := t.release.UnknownEvent(&t.unread); err != nil { // it would end the decisions of every node
		return &ApplyError{Err: err}
	}
	return nil
}

// changes returns what a commit of the written rows would store, as far as reads of a snapshot use it.
func (t *trial) changes(ctx context.Context, in projection.Trial) (ops []store.Op, err error) {
	var loader rowcodec.Loader
	defer loader.Release()
	for _, u := range t.tx.rows.AppendUpdates(nil) {
		u.UnixNano = in.RowTime
		op, change := store.Op{Key: store.AppendKey(nil, store.SpaceData, u.Key), Delete: u.Op != kv.OpPut}, rowcodec.RowChange{Key: u.Key}
		if !op.Delete {
			op.Value, change.After = store.AppendRecord(nil, &u), rowcodec.RowOf(&u)
		}
		ops = append(ops, op)
		table := t.sink.table(u.Key)
		if table == nil || table.indexes == nil {
			continue
		}
		if t.entries[table] == nil {
			w, err := index.NewWriter(ctx, in.Rows, table.indexes, nil)
			if err != nil {
				return nil, err
			}
			t.entries[table] = w
		}
		if change.Before, err = loader.Load(in.Rows, u.Key); err != nil {
			return nil, err
		}
		t.entries[table].Begin(true)
		for _, entry := range t.entries[table].AppendOps(nil, &change) {
			ops = append(ops, store.Op{Key: bytes.Clone(entry.Key), Delete: entry.Delete})
		}
	}
	return ops, nil
}
