package badrow

import (
	"context"
	"maps"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// maxReads is the most values that are read one by one. More need a scan.
const maxReads = 64

// Table describes the rows of one table in a fold's scope.
type Table struct {
	// Scope covers its keys in the log, and Bounds in the store.
	Scope  kv.Scope
	Bounds store.IterOptions
	Owns   func(key string) bool
	// Drops is true if a row goes when its value ages out, and AbsenceRemoves if it goes when the log has no message of its key.
	Drops, AbsenceRemoves bool
	// After is the store's cursor, or 0 if the fold is about to adopt another log.
	After uint64
}

// removes reports whether a key's last message removes its row.
func (t *Table) removes(op kv.Op) bool { return op.Removes() || op == kv.OpAgedOut && t.Drops }

// Changes returns the updates that a table's stored rows will get when the fold catches up: the last one of each key. The delete of
// a key that has left the log without a marker has no version.
func Changes(ctx context.Context, log kv.Reader, rows store.Getter, t Table) ([]kv.Update, error) {
	listed := map[string]kv.KeyVersion{}
	for last, err := range log.LastVersions(ctx, t.Scope) {
		if err != nil {
			return nil, err
		}
		if !kv.Reserved(last.Key) && t.Owns(last.Key) {
			listed[last.Key] = last
		}
	}
	written := map[string]bool{}
	for key, last := range listed {
		if last.Op == kv.OpPut && last.Version.Seq() > t.After {
			written[key] = true
		}
	}
	var deletes []kv.Update
	err := store.Each(ctx, rows, t.Bounds, func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		switch last, found := listed[key]; {
		case t.removes(last.Op), !found && t.AbsenceRemoves && t.Owns(key):
			deletes = append(deletes, kv.Update{Key: key, Op: kv.OpDelete, Version: last.Version})
		case last.Op == kv.OpPut && t.Drops: // with a history, a key returns to an older value when its newest expires
			stored, _, err := store.RowHeader(rows, key)
			if stored.Version != last.Version {
				written[key] = true
			}
			return true, err
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	var puts []kv.Update
	err = eachValue(ctx, log, t.Scope, slices.Collect(maps.Keys(written)), func(u *kv.Update) {
		if written[u.Key] {
			puts = append(puts, *u)
		}
	})
	return append(puts, deletes...), err
}
