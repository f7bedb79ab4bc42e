package index

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/store"
)

// maxKeyTwinSeeks bounds the search of one index by OfKey. It takes two seeks for each value of an indexed field that
// comes before the pattern and is not in the key.
const maxKeyTwinSeeks = 256

// OfKey returns the stored rows that would be twins of a row at key, given the same value.
func (t *Twins) OfKey(g store.Getter, key string) (twins []Twin, _ error) {
	for i := range t.table.list {
		ix := &t.table.list[i]
		entry, unknown := t.table.entryOfKey(ix, key)
		if entry == nil {
			continue
		}
		search, ok := t.table.searchFor(entry)
		if !ok {
			continue
		}

		// This search treats the tuple's tokens as segments too, of which the unknown ones are loose.
		wide := twinSearch{table: t.table, tuple: ix.prefix, loose: append(unknown, search.loose...)}
		wide.segments = wide.split(entry)
		stored, err := wide.keysInIndex(g, ix)
		if err != nil {
			return nil, err
		}
		for _, other := range stored {
			twins = search.appendTwin(twins, key, other, true)
		}
	}
	return twins, nil
}

// entryOfKey returns the entry of a row at key, with an empty token for each field that the key lacks. unknown has
// those fields at their positions in the tuple. The entry is nil if such a row matches nothing.
func (x *Table) entryOfKey(ix *index, key string) (entry []byte, unknown []*schema.IndexField) {
	if !ix.Longest() {
		return nil, nil
	}

	entry = bytes.Clone(ix.prefix)
	unknown = make([]*schema.IndexField, len(ix.fields))
	for i, f := range ix.fields {
		f.fill(x.codec.Schema) // in this copy, whatever the table's bind
		if f.bound == nil {
			unknown[i] = f.IndexField
			entry = append(entry, 0)
			continue
		}

		v, ok := f.fromKey(key)
		if !ok {
			return nil, nil
		}
		n := len(entry)
		if entry, ok = f.append(entry, v); !ok {
			return nil, nil
		}
		entry = append(shortToken(entry, n), 0)
	}

	rest := []byte(key[len(x.prefix):])
	store.Ordered(rest)
	return append(entry, rest...), unknown
}

// keysInIndex is keysIn for a search of a whole index.
func (s *twinSearch) keysInIndex(g store.Getter, ix *index) (keys []string, err error) {
	it, err := g.Iter(store.WithPrefix(ix.prefix))
	if err != nil {
		return nil, err
	}

	more := it.Next()
	for seeks := 0; more && seeks < maxKeyTwinSeeks; seeks++ {
		if next := s.skipTo(it.Key()); next != nil {
			more = it.SeekTo(next)
			continue
		}
		if n, ok := ix.tupleLen(it.Key()); ok {
			keys = append(keys, s.table.rowKey(it.Key(), n))
		}
		more = it.Next()
	}

	slices.Sort(keys) // a row with a list has several entries
	return slices.Compact(keys), cmp.Or(it.Err(), it.Close())
}
