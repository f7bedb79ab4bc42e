package index

import (
	"context"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Writer turns row changes into changes of one table's entries. It is for one goroutine.
type Writer struct {
	table         *Table
	scratch       rowcodec.Scratch
	before, after entrySet
	diff          Diff
	arena         []byte     // holds the keys of the ops, and the diffs
	seen          *KeyFilter // nil if any key may be in the store
}

// NewWriter returns a writer for the table in the store g. seen serves FirstUse, and may be nil.
//
// If the store's first load was interrupted, it adds the table's stored keys to seen, which is much cheaper than a
// lookup of each remaining key. Otherwise it reads at most one key.
func NewWriter(ctx context.Context, g store.Getter, x *Table, seen *KeyFilter) (*Writer, error) {
	w := &Writer{table: x, seen: seen}
	if seen == nil {
		return w, nil
	}

	facts, err := layout.ReadFacts(g, kv.Cursor{}) // those of the first load need no cursor
	if err != nil {
		return nil, err
	}
	w.Expect(facts.LoadTo) // a bucket has no more keys than revisions

	return w, store.Each(ctx, g, x.codec.Bounds(x.prefix), func(it store.Iterator) (bool, error) {
		if !facts.Loading {
			w.seen = nil
			return false, nil
		}

		w.FirstUse(store.NATSKey(it.Key()))
		return true, nil
	})
}

// Begin starts a commit, and invalidates the ops of the last one.
func (w *Writer) Begin(hydrated bool) {
	w.arena = w.arena[:0]
	if hydrated {
		w.seen = nil // few keys are new from now on
	}
}

// Expect says that the first load is likely to have at most so many keys, or 0 if that is unknown. It only saves memory.
func (w *Writer) Expect(keys uint64) {
	if w.seen != nil && keys > 0 {
		w.seen.expect(keys)
	}
}

// maxIdleArena is the largest arena that Shrink keeps.
const maxIdleArena = 16 << 10

// Shrink frees what a large commit has left.
func (w *Writer) Shrink() {
	if cap(w.arena) > maxIdleArena {
		w.arena = nil
	}
}

// FirstUse reports whether the store certainly has no row at key. It must be called for every key that gets a row, and
// returns false for that key afterwards, whether or not the commit succeeds.
func (w *Writer) FirstUse(key string) bool {
	if w.seen == nil || !w.seen.isNew(key) {
		return false
	}
	w.seen.add(key)
	return true
}

// AppendOps appends the difference between a row's entries before and after a change.
func (w *Writer) AppendOps(ops []store.Op, c *rowcodec.RowChange) []store.Op {
	w.read(c)
	diffEntries(&w.before, &w.after,
		func(entry []byte) { ops = append(ops, store.Op{Key: w.keep(entry), Delete: true}) },
		func(entry []byte) { ops = append(ops, store.Op{Key: w.keep(entry)}) })
	return ops
}

func (w *Writer) read(c *rowcodec.RowChange) {
	w.table.entries(&w.before, &w.scratch, c.Key, &c.Before)
	w.table.entries(&w.after, &w.scratch, c.Key, &c.After)
}

// Diff returns what a change does to the row's entries. The result is valid until the next Begin.
func (w *Writer) Diff(c *rowcodec.RowChange) Diff {
	w.read(c)
	return w.LastDiff()
}

// LastDiff is Diff for the change that was last passed to AppendOps. It does not read the values again.
func (w *Writer) LastDiff() Diff {
	w.diff = appendDiff(w.diff[:0], &w.before, &w.after)
	return w.keep(w.diff)
}

// keep returns a copy of entry that is valid until the next Begin.
func (w *Writer) keep(entry []byte) []byte {
	if len(entry) > cap(w.arena)-len(w.arena) { // earlier ops refer to the old arena, so it is not copied
		w.arena = make([]byte, 0, 2*cap(w.arena)+len(entry))
	}
	n := len(w.arena)
	w.arena = append(w.arena, entry...)
	return w.arena[n:len(w.arena):len(w.arena)]
}
