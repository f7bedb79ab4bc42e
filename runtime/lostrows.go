package runtime

import (
	"context"
	"sync/atomic"

	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// This file makes a table unusable if the running release has lost much of it; see migrate.TooManyLost. The evidence
// comes from the scan at the start, or for a new store from its peers. Later writes can end that state, but never
// begin it. The store records the evidence for as long as the state lasts, so that a restart does not end it.

// AllowRejectedRows keeps a table usable however many of its rows the program rejects; see fold.AllowRejectedRows.
func AllowRejectedRows() TableOption {
	return tableOption(func(o *tableOptions) { o.allowsRejected = true })
}

// lostRows is the evidence against a release. It implements kept.Losses.
type lostRows struct {
	t *table
	// rows and accepted are the arguments of migrate.TooManyLost at the start. rows is 0 if the table is usable.
	rows, accepted atomic.Uint64
}

// count returns how many rows are still lost, or 0 if those are not too many.
func (l *lostRows) count() uint64 {
	rows := l.rows.Load()
	if rows == 0 {
		return 0
	}
	if rows = min(rows, uint64(l.t.rejectedKeys.Load())); !migrate.TooManyLost(rows, l.accepted.Load()) {
		return 0
	}
	return rows
}

// weigh is migrate.WeighLost, unless the program allows any loss.
func (l *lostRows) weigh(ctx context.Context, lost uint64) (accepted uint64, tooMany bool) {
	if l.t.allowsRejected {
		return 0, false
	}
	described := migrate.Table{Codec: l.t.Table, Owns: l.t.owns}
	accepted, tooMany, _ = migrate.WeighLost(ctx, l.t.store, described, lost) // the fold reports a store that fails
	return accepted, tooMany
}

func (l *lostRows) Schema() (name, record string) {
	s := l.t.Schema
	return string(s.Message), s.Record() + s.FieldRecord()
}

func (l *lostRows) Conflict(ctx context.Context, peer string) string {
	if peer == "" || l.t.allowsRejected {
		return ""
	}
	if change, ok := migrate.ConflictWithPeer(ctx, l.t.store, l.t.Table, peer); ok {
		return change.Change.String()
	}
	return ""
}

func (l *lostRows) Counts(key string) bool {
	stored, _ := layout.Rejection(l.t.store, key) // the fold reports a store that fails
	why, err := parseRejection(stored)
	return err == nil && why.Code != Hook
}

func (l *lostRows) WouldBar(ctx context.Context, lost uint64) bool {
	_, tooMany := l.weigh(ctx, lost)
	return tooMany
}

func (l *lostRows) Note(ctx context.Context, lost uint64) {
	if accepted, tooMany := l.weigh(ctx, lost); tooMany {
		l.accepted.Store(accepted)
		l.rows.Store(lost)
	}
}

// load judges the losses that the store has recorded. If they are not too many, no later start counts them.
func (l *lostRows) load(ctx context.Context) error {
	s, message := l.t.store, string(l.t.Schema.Message)
	recorded, err := migrate.LoadLost(s, message)
	if recorded == 0 {
		return err
	}
	l.Note(ctx, min(recorded, uint64(l.t.rejectedKeys.Load())))
	if l.count() > 0 || ctx.Err() != nil {
		return ctx.Err()
	}

	err = s.Apply(ctx, &store.Batch{Ops: []store.Op{migrate.LostOp(message, 0)}}, s.Cursor())
	if isUnwritable(err) {
		return nil // the node can serve, and its next start tries again
	}
	return err
}

// appendOp appends the op that records the evidence, or removes it once enough rows have been corrected.
func (l *lostRows) appendOp(ops []store.Op) []store.Op {
	if l.rows.Load() == 0 {
		return ops
	}
	return append(ops, migrate.LostOp(string(l.t.Schema.Message), l.count()))
}

// applied drops the evidence that a commit has removed. Call it before the commit's rejections are counted.
func (l *lostRows) applied() {
	if rows := l.rows.Load(); rows != 0 && l.count() == 0 {
		l.rows.CompareAndSwap(rows, 0)
	}
}
