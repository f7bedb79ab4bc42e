package fold

import (
	"bytes"
	"context"
	"fmt"
	"runtime/debug"

	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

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
			op.Value, change.After = store.AppendRecord(nil, &u), rowcodec.RowOf(&u, nil)
		}
		ops = append(ops, op)
		table := t.sink.table(u.Key)
		if table == nil || table.indexes == nil {
			continue
		}
		if t.entries[table] == nil {
			w, err := index.NewWriter(ctx, in.Rows, table.indexes)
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
