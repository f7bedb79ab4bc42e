package badrow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// WindowRowBytes is the memory that a Window takes for each row.
const WindowRowBytes = 16

// Window knows which of a range of stored rows the log has replaced or removed. Unlike Changes it keeps no key and no
// value, so its memory is bounded. A table with more rows needs several windows, and each lists the log.
type Window struct {
	// Unwatched is true if a row has changed in a way that no watch delivers.
	Unwatched bool

	seed maphash.Seed
	rows []windowRow // by hash
	end  []byte      // the store key after the window, or nil at the end of the table
}

type windowRow struct {
	// bits is the hash of the key, whose lowest bits hold the flags.
	bits uint64
	// revision is that of the stored row under Table.Drops. Once rowReplaced is set, it is that of the newer value.
	revision uint64
}

const (
	rowListed  = 1 << iota // the log has a message of the key
	rowWritten             // that is a put which the store lacks
	rowReplaced
	rowRemoved
	rowRefused
	rowFlags = 1<<iota - 1
)

func (r *windowRow) has(flags uint64) bool { return r.bits&flags != 0 }

func (r *windowRow) set(flag uint64, on bool) {
	r.bits &^= flag
	if on {
		r.bits |= flag
	}
}

func (w *Window) hash(key string) uint64 { return maphash.String(w.seed, key) &^ rowFlags }

// Fate is what a newer value does to its row.
type Fate uint8

const (
	// Keeps leaves the row as it is: the value is rejected, and the table serves the last good one.
	Keeps Fate = iota
	// Replaces gives the row the new value, which is accepted.
	Replaces
	// Removes drops the row: the value is rejected, and the table does not serve the last good one.
	Removes
)

// ReadWindow returns a window of up to limit stored rows, from a NATS key on. Call Compare next.
func ReadWindow(ctx context.Context, rows store.Getter, t Table, from string, limit int) (*Window, error) {
	w := &Window{seed: maphash.MakeSeed()}
	t.Bounds.Lower = store.AppendKey(nil, store.SpaceData, from)
	err := store.Each(ctx, rows, t.Bounds, func(it store.Iterator) (_ bool, err error) {
		key := store.NATSKey(it.Key())
		if !t.Owns(key) {
			return true, nil
		}
		if len(w.rows) == limit {
			w.end = bytes.Clone(it.Key())
			return false, nil
		}
		row := windowRow{bits: w.hash(key)}
		if t.Drops {
			stored, _, err := store.RowHeader(rows, key)
			if err != nil {
				return false, err
			}
			row.revision = stored.Version.Seq()
		}
		w.rows = append(w.rows, row)
		return true, nil
	})
	slices.SortFunc(w.rows, func(a, b windowRow) int { return cmp.Compare(a.bits, b.bits) })
	return w, err
}

// Reaches reports whether a key, which is not before the window, is within it.
func (w *Window) Reaches(key string) bool {
	return w.end == nil || bytes.Compare(store.AppendKey(nil, store.SpaceData, key), w.end) < 0
}

// find returns the row of a key, or nil.
func (w *Window) find(key string) *windowRow {
	byHash := func(row windowRow, hash uint64) int { return cmp.Compare(row.bits&^rowFlags, hash) }
	if i, ok := slices.BinarySearchFunc(w.rows, w.hash(key), byHash); ok {
		return &w.rows[i]
	}
	return nil
}

// Compare finds the rows that the log has changed, by the rules of Changes. It calls judge with each newer value.
func (w *Window) Compare(ctx context.Context, log kv.Reader, t Table, judge func(*kv.Update) Fate) error {
	var written []string // up to one more than maxReads
	for last, err := range log.LastVersions(ctx, t.Scope) {
		if err != nil {
			return err
		}
		row := w.find(last.Key)
		if row == nil {
			continue
		}
		revision := last.Version.Seq()
		row.set(rowListed, true)
		row.set(rowRemoved, t.removes(last.Op))
		// With a history, a key returns to an older value when its newest expires.
		row.set(rowWritten, last.Op == kv.OpPut && (revision > t.After || t.Drops && revision != row.revision))
		w.Unwatched = w.Unwatched || row.has(rowWritten|rowRemoved) && revision <= t.After
		if row.has(rowWritten) && len(written) <= maxReads {
			written = append(written, last.Key)
		}
	}
	for i := range w.rows {
		if row := &w.rows[i]; !row.has(rowListed) && t.AbsenceRemoves {
			row.set(rowRemoved, true)
			w.Unwatched = w.Unwatched || t.After > 0
		}
	}
	return eachValue(ctx, log, t.Scope, written, func(u *kv.Update) {
		if row := w.find(u.Key); row != nil && row.has(rowWritten) {
			fate := judge(u)
			row.revision = u.Version.Seq()
			row.set(rowReplaced, fate == Replaces)
			row.set(rowRemoved, fate == Removes)
		}
	})
}

// Refuse records that the hook has rejected the newer value of a key.
func (w *Window) Refuse(key string) {
	if row := w.find(key); row != nil {
		row.set(rowRefused, true)
	}
}

// Outdated reports whether the log has replaced or removed the stored value of e, and whether Refuse has had its key.
func (w *Window) Outdated(e Event) (outdated, refused bool) {
	row := w.find(e.Key)
	if row == nil {
		return false, false
	}
	return row.has(rowRemoved) || row.has(rowReplaced) && row.revision != e.Revision, row.has(rowRefused)
}

// eachValue calls f with the current value of each key that has one. If there are more than maxReads keys, it calls f
// with all values in the scope instead.
func eachValue(ctx context.Context, log kv.Reader, scope kv.Scope, keys []string, f func(*kv.Update)) error {
	if len(keys) > maxReads {
		for e, err := range log.Scan(ctx, scope) {
			if err != nil {
				return err
			}
			f(&e.Update)
		}
		return nil
	}
	for _, key := range keys {
		switch e, err := log.Get(ctx, key); {
		case err == nil:
			f(&e.Update)
		case !errors.Is(err, kv.ErrKeyNotFound):
			return err
		}
	}
	return nil
}
