package follower

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// metaMirrored holds Config.MirroredID once those tables have no stale row from earlier, and the TTLs of all rows are recorded.
	// It ends with the cursor, so it is void after a run of a version that does not record TTLs.
	metaMirrored = layout.MetaMirrored
	// metaCaughtUp holds gapChecks.caughtUp in decimal, rounded down to a minute. It is absent while a long absence is unchecked.
	metaCaughtUp = layout.MetaCaughtUp
	// metaLoadDoubt holds auditState.loadDoubt in decimal, unless that is 0. Only alerts depend on it.
	metaLoadDoubt = layout.MetaLoadDoubt
	// metaLargeKeys holds the record of the bucket's LargeKeys, since a resumed watch does not see those rows again.
	metaLargeKeys = "large-keys"
)

// recordNames are the store's meta records that follow from the follower's state.
var recordNames = [...]string{
	store.MetaMirror, metaMirrored, layout.MetaLoading, store.MetaUnmarked, layout.MetaSettled, metaAging, metaCaughtUp,
	metaLoadDoubt, metaLargeKeys, layout.MetaFloor, layout.MetaPurgeSeen,
	layout.MetaEndsWithTTL, layout.MetaBoundedTo, layout.MetaMissed, layout.MetaWasBounded, layout.MetaExpired,
	metaSeenTTL, layout.MetaDropped, layout.MetaOutlives,
}

// records holds their values in that order. "" is none.
type records [len(recordNames)]string

// appendOps appends the ops that turn r into want.
func (r records) appendOps(ops []store.Op, want records) []store.Op {
	for i, value := range want {
		if value != r[i] {
			ops = append(ops, store.Op{Key: store.MetaKey(recordNames[i]), Value: []byte(value), Delete: value == ""})
		}
	}
	return ops
}

// load reads the state that the store holds beside its cursor.
func (f *Follower) load() (err error) {
	s, stored := f.cfg.Store, map[string]string{}
	for i, name := range recordNames { // a commit writes only those that differ
		value, err := store.Meta(s, name)
		if err != nil {
			return err
		}
		f.flush.stored[i], stored[name] = string(value), string(value)
	}
	cursor := s.Cursor()
	facts, err := layout.ReadFacts(s, cursor)
	if err != nil {
		return err
	}
	f.log.setIdentity(facts.Log)
	f.loadTo, f.inherited.UnmarkedTo, f.draft.Settled = facts.LoadTo, facts.UnmarkedTo, facts.Settled
	f.flush.pendingAudit, f.draft.PendingAudit = facts.Audit, facts.Audit
	f.LearnDropped(facts.Dropped)
	beginsToKeep := f.cfg.Tables.KeepMoreThan(facts)
	if beginsToKeep && cursor.SeenEvicting {
		f.draft.PendingAudit = f.draft.PendingAudit.Add(kv.AuditListing, cursor.Revision())
	}
	if at, err := strconv.ParseInt(stored[metaCaughtUp], 10, 64); err == nil && at <= time.Now().UnixNano() {
		f.late.caughtUp.Store(at)
	}
	if to, err := strconv.ParseUint(stored[metaLoadDoubt], 10, 64); err == nil {
		f.audits.loadDoubt = to
	}
	f.log.purgeSeen.raise(facts.PurgeSeen)
	f.boundedTo.Store(new(boundedToAtStart(stored[layout.MetaBoundedTo], facts)))
	if facts.Expired != layout.NotOnlyTTLs && f.cfg.Tables.OnlyTTLs != nil {
		f.expired.Store(new(f.expiredByTables()))
	}
	f.resumed = !cursor.IsNone()
	bucket.LargeKeysOf(f.cfg.Watcher).Merge(stored[metaLargeKeys])
	f.goal = f.loadTo
	f.draft.Resumed = !f.loading(cursor, f.draft.Settled) || cursor.IsNone() && layout.WasEmpty(s, capability.Of(s).Marks)
	f.inherited.Mirrored = !cursor.IsNone() && stored[metaMirrored] != f.mirroredAt(cursor)
	f.deletes.since.Store(cursor.Revision())
	f.transience = transientRecord{all: facts.Transient, known: facts.Transient, aging: stored[metaAging]}
	f.abandoned = layout.LastConsumer(s)
	f.watermark = layout.LastWatermark(s, facts.Log.CreatedUnixNano)
	f.fill.wasBounded.Store(stored[layout.MetaWasBounded] != "")
	if err := f.loadFill(facts, beginsToKeep); err != nil {
		return err
	}
	if err := errors.Join(f.notes.load(s), f.countDeletes()); err != nil {
		return err
	}
	if err := RecallTTLs(s, f.seenTTL); err != nil {
		return err
	}
	return f.loadNextDeadline()
}

// loading reports whether a store at a cursor and a settled revision lacks part of what the log held at its first load.
func (f *Follower) loading(cursor kv.Cursor, settled uint64) bool {
	if f.fill.awaits {
		return true
	}
	return cursor.IsNone() || cursor.Revision() < f.loadTo || !f.draft.Hydrated && settled < min(f.loadTo, f.goal)
}

func (f *Follower) mirroredAt(cursor kv.Cursor) string {
	if f.cfg.MirroredID == "" {
		return ""
	}
	return f.cfg.MirroredID + "\n" + strconv.FormatUint(cursor.Revision(), 10)
}

// recordsAt returns the records to commit with a cursor and a settled revision.
func (f *Follower) recordsAt(cursor kv.Cursor, settled uint64) records {
	doubts := f.m.Doubts()
	var mirror, mirrored, loading, unmarked, belowCursor, loadDoubt, purgeSeen, wasBounded, seenTTL string
	if f.cfg.Tables.Mirror {
		mirror = "1"
	}
	if !doubts.Mirrored {
		mirrored = f.mirroredAt(cursor)
	}
	if !cursor.IsNone() && f.loading(cursor, settled) {
		loading = strconv.FormatUint(f.loadTo, 10)
	}
	if doubts.UnmarkedTo != 0 {
		unmarked = strconv.FormatUint(doubts.UnmarkedTo, 10)
	}
	if settled = doubts.LimitSettled(settled); settled < cursor.Revision() {
		belowCursor = strconv.FormatUint(settled, 10)
	}
	if f.audits.loadDoubt != 0 {
		loadDoubt = strconv.FormatUint(f.audits.loadDoubt, 10)
	}
	if cursor.SeenEvicting {
		purgeSeen = layout.PurgeSeenRecord(f.log.purgeSeen.get())
	}
	if f.fill.wasBounded.Load() {
		wasBounded = "1"
	}
	if f.HasSeenTTL() {
		seenTTL = "1"
	}
	return records{
		mirror, mirrored, loading, unmarked, belowCursor, f.agingRecord(), f.caughtUpRecord(cursor), loadDoubt,
		bucket.LargeKeysOf(f.cfg.Watcher).Record(), layout.FloorRecord(f.log.getIdentity().Floor), purgeSeen,
		f.cfg.EndingTables, f.boundedToRecord(), f.missedRecord(cursor), wasBounded, f.expiredRecord(),
		seenTTL, f.droppedRecord(cursor), strings.Join(f.cfg.Tables.Outliving, " "),
	}
}

// commitRecords stores the records without waiting for an update. If the watch ends first, the next commit stores them.
func (f *Follower) commitRecords() {
	if ow := f.watch; ow != nil {
		f.wg.Go(func() { _ = injector{f: f, sweep: ow}.Fold(ow.ctx, nil) })
	}
}
