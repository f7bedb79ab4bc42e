package badrow

import (
	"context"
	"errors"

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
		case last.Op.Removes(), last.Op == kv.OpAgedOut && t.Drops, !found && t.AbsenceRemoves && t.Owns(key):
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
	puts, err := values(ctx, log, t.Scope, written)
	return append(puts, deletes...), err
}

// values returns the current values of those keys that have one.
func values(ctx context.Context, log kv.Reader, scope kv.Scope, keys map[string]bool) (all []kv.Update, _ error) {
	if len(keys) > maxReads {
		for e, err := range log.Scan(ctx, scope) {
			if err != nil {
				return nil, err
			}
			if keys[e.Key] {
				all = append(all, e.Update)
			}
		}
		return all, nil
	}
	for key := range keys {
		switch e, err := log.Get(ctx, key); {
		case err == nil:
			all = append(all, e.Update)
		case !errors.Is(err, kv.ErrKeyNotFound):
			return nil, err
		}
	}
	return all, nil
}
