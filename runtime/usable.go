package runtime

import (
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// This file decides whether a table is unusable: the program's functions have rejected every row that the fold found at
// its start. That points to a bad release, unless an earlier run had rejected the same values and was usable.
// lostrows.go has the other reason for which a table is unusable.

// failAtStart notes that a function has rejected a row before the fold had caught up.
func (t *table) failAtStart(key string) { t.failedAtStart.Store(key) }

// failedKey returns the key of the last such row, or "".
func (t *table) failedKey() string {
	key, _ := t.failedAtStart.Load().(string)
	return key
}

// isUnusable implements TableStatus.Unusable.
func (t *table) isUnusable() bool {
	rejectsAll := t.failedKey() != "" && !t.hasServed.Load() && t.rejectedKeys.Load() > 0
	return !t.allowsRejected && (rejectsAll || t.lost.count() > 0)
}

const hintUnusable = "roll the program back, or correct or delete the rejected rows; " +
	"if it is meant to reject them, pass the table's description to fold.AllowRejectedRows"

// warnOfUnusable warns once for each table that keeps the fold from being ready.
func (k *tableSink) warnOfUnusable() {
	for _, t := range k.tables {
		if !t.isUnusable() || t.warnedOfUnusable.Swap(true) {
			continue
		}
		if lost := t.lost.count(); lost > 0 {
			k.log.Warn("fold: not ready, since the program rejects many rows that were accepted before",
				"table", t.Name, "rows", lost, "of", t.lost.accepted.Load(), "hint", hintUnusable)
		} else {
			k.log.Warn("fold: not ready, since the program rejects every row of a table",
				"table", t.Name, "key", t.failedKey(), "hint", hintUnusable)
		}
	}
}

// appendUsableOp appends the op that maintains the record rowcodec.MetaUsable, if the commit needs one. rejected has
// the keys that the commit rejects.
func (k *tableSink) appendUsableOp(ops []store.Op, t *table, batches []*follower.Batch, rejected []string) []store.Op {
	isJudged := (len(t.derivations) > 0 || len(t.followers) > 0) && t.Schema.From == ""
	hasRejections := t.rejectedKeys.Load() > 0 || len(rejected) > 0
	if !isJudged || !hasRejections {
		return ops
	}

	var newest uint64
	logChanged := false
	for _, b := range batches {
		for u := range t.updates(b) {
			switch {
			case b.Retried():
			case b.Injected():
				newest = max(newest, k.store.Cursor().Revision())
			default:
				newest = max(newest, u.Version.Seq())
				logChanged = logChanged || u.Version.Seq() <= t.usableTo
			}
		}
	}

	isUsable := t.hasServed.Load() || (k.hydrated.Load() && !t.isUnusable())
	switch {
	case isUsable && newest > 0:
		return append(ops, rowcodec.SetCounter(t.usableRecord(), newest))
	case logChanged:
		return append(ops, store.Op{Key: store.MetaKey(t.usableRecord()), Delete: true})
	}
	return ops
}

func (t *table) usableRecord() string { return rowcodec.MetaUsable + string(t.Schema.Message) }
