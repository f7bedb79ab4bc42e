package layout

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// MetaLoading holds the revision at which the store's first load ends, in decimal, until it has.
	MetaLoading = "loading"
	// MetaSettled holds the settled revision, in decimal, while that is below the cursor.
	MetaSettled = "settled"
)

// Facts is what a store records about itself.
type Facts struct {
	// Bucket is "" and Scope is nil if the store does not record them.
	Bucket string
	Scope  []byte
	Log    kv.LogIdentity
	Cursor kv.Cursor
	// Settled is the revision up to which reads are complete.
	Settled uint64
	Audit   kv.PendingAudit
	// Loading is true if the first load has begun and has not ended.
	Loading bool
	// Unmarked is true if rows may have been deleted unseen, and no audit has marked them yet.
	Unmarked bool
	// Mirror is true if all tables drop the rows that age out.
	Mirror bool
	// Transient is true if all rows are owned or expiring.
	Transient bool
}

// ReadFacts returns the facts of a snapshot at its cursor. g may also be a store that nobody writes. It scans nothing.
func ReadFacts(g store.Getter, cursor kv.Cursor) (_ Facts, err error) {
	f := Facts{Cursor: cursor, Settled: cursor.Revision()}
	if f.Log, err = store.LogOf(g); err != nil {
		return Facts{}, err
	}
	if f.Audit, err = store.PendingAuditOf(g); err != nil {
		return Facts{}, err
	}
	if f.Loading, err = Loading(g); err != nil {
		return Facts{}, err
	}
	meta := func(name string) (value []byte) {
		if err == nil {
			value, err = store.Meta(g, name)
		}
		return value
	}
	f.Bucket = string(meta(store.MetaBucket))
	f.Scope = meta(store.MetaScope)
	f.Unmarked = len(meta(store.MetaUnmarked)) > 0
	f.Mirror = meta(store.MetaMirror) != nil
	f.Transient = string(meta(MetaTransient)) == TransientAt(cursor.Revision())
	if text := meta(MetaSettled); len(text) > 0 {
		settled, err := strconv.ParseUint(string(text), 10, 64)
		if err != nil {
			return Facts{}, fmt.Errorf("%w: record %q: %w", store.ErrCorrupt, MetaSettled, err)
		}
		f.Settled = min(f.Settled, settled)
	}
	return f, err
}

// FactsOf returns the facts of a store, which may be in use.
func FactsOf(s store.Store) (Facts, error) {
	snap, err := s.Snapshot()
	if err != nil {
		return Facts{}, err
	}
	f, err := ReadFacts(snap, snap.Cursor())
	return f, errors.Join(err, snap.Close())
}

// Loading reads only Facts.Loading, which is cheap enough for a commit.
func Loading(g store.Getter) (bool, error) {
	record, err := store.Meta(g, MetaLoading)
	return len(record) > 0, err
}

// Loaded reports whether the first load has ended at a cursor. A log that was never written gives none; see [WasEmpty].
func (f Facts) Loaded() bool { return !f.Loading && !f.Cursor.IsNone() }

// LastMessage returns the revision and the server time of the last message that was applied, or zeros.
func (f Facts) LastMessage() kv.Sample {
	if n := len(f.Log.Samples); n > 0 {
		return f.Log.Samples[n-1]
	}
	return kv.Sample{}
}

// Doubt returns the revision up to which a store with a pending audit may lack evicted updates, or 0 if it lacks none.
func Doubt(pending kv.PendingAudit) uint64 {
	if pending.Why&kv.AuditListing == 0 {
		return 0
	}
	return max(pending.At, 1)
}

// CopyOf describes a store, which may be in use. dir is its MarkDir, or nil.
func CopyOf(s store.Store, dir MarkDir) (Copy, error) {
	f, err := FactsOf(s)
	if err != nil {
		return Copy{}, err
	}
	return Copy{
		Log:      f.Log.CreatedUnixNano,
		Revision: f.Cursor.Revision(),
		Written:  f.LastMessage().UnixNano,
		Loaded:   f.Loaded() || !f.Loading && WasEmpty(s, dir),
		Lacks:    Doubt(f.Audit) != 0,
	}, nil
}

// Schemas returns the schema record of each table, by the name of its message.
func Schemas(g store.Getter) (map[string]string, error) {
	prefix, all := store.MetaKey(store.MetaSchema), map[string]string{}
	err := store.EachValue(context.Background(), g, prefix, func(key, value []byte) error {
		all[string(key[len(prefix):])] = string(value)
		return nil
	})
	return all, err
}
