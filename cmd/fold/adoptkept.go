package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
)

// This file decides which rows stay at a switch although the bucket lacks them. A backup lacks the rows that the bucket
// had evicted, and a rollback must not undo those. See docs/adr/recovery.md#rows-that-a-backup-lacks.

// evictedTo returns the revision up to which a changed log may have evicted a store's rows, or 0. messages has some of
// the log's, including the oldest. isShared is true if one of them shows that the log continues the store's history.
func evictedTo(facts layout.Facts, log kv.LogInfo, messages map[string]lastMessage) (upTo uint64, isShared bool) {
	mayHaveEvicted := eviction.Of(log.Retention).Remembering(facts.Cursor).EvictsOrDid()
	if !mayHaveEvicted || facts.Expired == layout.ExpiredGone || log.Mirror { // a diverged mirror mixes two histories
		return 0, false
	}

	var newestShared uint64
	upTo = eviction.UpTo(log)
	for key, m := range messages {
		if m.unixNano > facts.LastMessage().UnixNano {
			upTo = min(upTo, m.revision-1)
		} else if !kv.Reserved(key) { // a fence record outlasts later rows
			newestShared = max(newestShared, m.revision)
		}
	}
	return min(upTo, cmp.Or(newestShared, upTo)), newestShared != 0
}

// evictedRows counts the rows of a store that the bucket may have evicted.
type evictedRows struct {
	// lacked are not in the bucket, and rewritten have a value there again.
	lacked, rewritten uint64
	// isBehind is true if the store has not reached the revision from evictedTo.
	isBehind bool
}

// wereWrittenBack reports whether somebody has written such rows to the bucket again. One that the bucket still lacks
// was then deleted. A fleet needs better evidence than one node, whose peers can still supply the rows.
func (e evictedRows) wereWrittenBack(isFleet bool) bool {
	if isFleet {
		return e.rewritten > 0 && e.lacked == 0 && !e.isBehind
	}
	return e.rewritten > 0 && e.rewritten >= e.lacked
}

// findKept returns repair.Permit.KeptTo for a changed log, and sets Undecided.
func (a *adoption) findKept(
	ctx context.Context, x *pair, facts layout.Facts, log kv.LogInfo, listed map[string]lastMessage,
) (uint64, error) {
	// The listing has only the store's scope, and only the last message of each key.
	oldest, err := x.bucket.EntryFrom(ctx, 1)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return 0, fmt.Errorf("read the bucket's oldest message: %w", err)
	}
	if _, isListed := listed[oldest.Key]; err == nil && !isListed {
		listed[oldest.Key] = lastMessage{oldest.Version.Seq(), oldest.UnixNano, oldest.Op}
	}
	upTo, isShared := evictedTo(facts, log, listed)
	keeps, err := restore.Keeping(ctx, x.store)
	if upTo == 0 || err != nil {
		return 0, err
	}

	rows := evictedRows{isBehind: facts.Cursor.Revision() < upTo}
	err = foldhttp.ScanRows(ctx, x.store, "", func(row foldhttp.Row) error {
		switch last := listed[row.Key]; {
		case last.op == kv.OpPut && (row.Revision <= upTo || !isShared) && keeps(row.Key, row.Value):
			rows.rewritten++
		case last.isAbsent() && row.Revision <= upTo && keeps(row.Key, row.Value):
			rows.lacked++
		}
		return nil
	})
	if rows.wereWrittenBack(a.Fleet) {
		return 0, err
	}
	a.Undecided = !isShared && rows.lacked > 0
	return upTo, err
}

// isAbsent reports whether the key has neither a value nor a delete.
func (m lastMessage) isAbsent() bool { return m.revision == 0 || m.op == kv.OpAgedOut }

// count sets the numbers of rows. keptTo is that of the permit.
func (a *adoption) count(ctx context.Context, x *pair, listed map[string]lastMessage, keptTo uint64) error {
	keeps, err := restore.Keeping(ctx, x.store)
	if err != nil {
		return err
	}
	return foldhttp.ScanRows(ctx, x.store, "", func(row foldhttp.Row) error {
		a.Rows++
		switch last := listed[row.Key]; {
		case last.isAbsent() && keptTo != 0 && row.Revision <= keptTo && keeps(row.Key, row.Value):
			a.Kept++
		case last.op != kv.OpPut:
			a.Removed++
			a.Examples.add(row.Key)
		case time.Unix(0, last.unixNano).Before(row.Time):
			a.Older++
		}
		return nil
	})
}

// keptText describes the rows that stay, or returns "".
func (a *adoption) keptText() string {
	if a.Kept == 0 {
		return ""
	}
	text := plural(a.Kept, "row") + " that the bucket had evicted before its backup"
	if a.Undecided {
		text = plural(a.Kept, "row") + " that the bucket may have evicted; it has no message to show that they are " +
			"older than its backup, so check them, or add --drop-evicted if it was not restored from one"
	}
	return text + "; they are unconfirmed until you run " + a.program.backquoted("confirm", a.Path)
}
