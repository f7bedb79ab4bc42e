package follower

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// metaLoading holds the revision at which the store's first load ends, in decimal, while the cursor is below it.
	metaLoading = "loading"
	// metaMirrored holds Config.MirroredID once those tables have no stale row from earlier, and the TTLs of all rows are recorded.
	// It ends with the cursor, so it is void after a run of a version that does not record TTLs.
	metaMirrored = "mirrored"
)

// recordNames are the store's meta records that follow from the follower's state.
var recordNames = [...]string{store.MetaMirror, metaMirrored, metaLoading, store.MetaUnmarked}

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
	for i, name := range recordNames {
		value, err := store.Meta(s, name)
		if err != nil {
			return err
		}
		f.flush.stored[i], stored[name] = string(value), string(value)
	}
	for name, revision := range map[string]*uint64{metaLoading: &f.loadTo, store.MetaUnmarked: &f.unmarkedTo} {
		if *revision, err = strconv.ParseUint(cmp.Or(stored[name], "0"), 10, 64); err != nil {
			return fmt.Errorf("%w: record %q: %w", store.ErrCorrupt, name, err)
		}
	}
	identity, err := store.LogOf(s)
	if err != nil {
		return err
	}
	f.log.setIdentity(identity)
	if f.flush.pendingAudit, err = store.PendingAuditOf(s); err != nil {
		return err
	}
	cursor := s.Cursor()
	if f.draft.PendingAudit = f.flush.pendingAudit; stored[store.MetaMirror] != "" && !f.cfg.Tables.Mirror && cursor.SeenEvicting {
		// As a mirror it dropped or skipped what a table now keeps.
		f.draft.PendingAudit = f.draft.PendingAudit.Add(kv.AuditListing, cursor.Revision())
	}
	f.draft.Resumed = !f.loading(cursor) || cursor.IsNone() && wasEmpty(s)
	f.mirrorAudited.Store(cursor.IsNone() || stored[metaMirrored] == f.mirroredAt(cursor))
	f.deletes.since.Store(cursor.Revision())
	f.abandoned = lastConsumer(s)
	return f.notes.load(s)
}

// loading reports whether a store at cursor lacks part of what the log held at its first load.
func (f *Follower) loading(cursor kv.Cursor) bool {
	return cursor.IsNone() || cursor.Revision() < f.loadTo
}

func (f *Follower) mirroredAt(cursor kv.Cursor) string {
	if f.cfg.MirroredID == "" {
		return ""
	}
	return f.cfg.MirroredID + "\n" + strconv.FormatUint(cursor.Revision(), 10)
}

// recordsAt returns the records to commit with a cursor.
func (f *Follower) recordsAt(cursor kv.Cursor) records {
	var mirror, mirrored, loading, unmarked string
	if f.cfg.Tables.Mirror {
		mirror = "1"
	}
	if f.mirrorAudited.Load() {
		mirrored = f.mirroredAt(cursor)
	}
	if !cursor.IsNone() && f.loading(cursor) {
		loading = strconv.FormatUint(f.loadTo, 10)
	}
	if f.unmarkedTo != 0 {
		unmarked = strconv.FormatUint(f.unmarkedTo, 10)
	}
	return records{mirror, mirrored, loading, unmarked}
}

// commitRecords stores the records without waiting for an update. If the watch ends first, the next commit stores them.
func (f *Follower) commitRecords() {
	if ow := f.watch; ow != nil {
		f.wg.Go(func() { _ = injector{f: f, sweep: ow}.Fold(ow.ctx, nil) })
	}
}
