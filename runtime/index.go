package fold

import (
	"cmp"
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime/store"
)

// MaxNotUniqueKeys is the most keys that a NotUniqueError lists.
const MaxNotUniqueKeys = 16

// IndexKey is a tuple to look up in an index. It is for generated code.
type IndexKey struct {
	tokens []byte
	err    error
}

// NewIndexKey returns the tuple for dot-separated tokens, and takes ownership of them. If err is not nil, reads with the
// tuple return it. It is for generated code.
//
//go:noinline
func NewIndexKey(tokens []byte, err error) IndexKey {
	return IndexKey{tokens: index.Tuple(tokens), err: err}
}

// ThenTime appends a dot and an instant to a tuple, unless err is not nil. It is for generated code.
func ThenTime(dst []byte, err error, field string, t Time) ([]byte, error) {
	if err != nil {
		return dst, err
	}
	return AppendTime(append(dst, '.'), field, t)
}

// ThenSpan is ThenTime for a duration.
func ThenSpan(dst []byte, err error, field string, s Span) ([]byte, error) {
	if err != nil {
		return dst, err
	}
	return AppendSpan(append(dst, '.'), field, s)
}

// IndexedTable is a *Table or an *UnorderedTable. It is for generated code.
type IndexedTable[K Key, V proto.Message] interface{ whole() *Table[K, V] }

func (t *Table[K, V]) whole() *Table[K, V] { return t }

func (t *UnorderedTable[K, V]) whole() *Table[K, V] { return t.t }

// ListIndex yields the rows that have a tuple in the named index, from one snapshot. They are in the index's order, and
// otherwise in key order. It is for generated code.
func ListIndex[K Key, V proto.Message](ctx context.Context, t IndexedTable[K, V], index string, key IndexKey, opts ...ReadOption) iter.Seq2[Row[K, V], error] {
	return rowsOf[K, V](t.whole().v.lookup(ctx, index, key, opts))
}

// CountIndex returns the number of rows that have a tuple in the named index, without reading them. It is for generated
// code.
func CountIndex[K Key, V proto.Message](ctx context.Context, t IndexedTable[K, V], index string, key IndexKey) (n uint64, err error) {
	return t.whole().v.lookup(ctx, index, key, nil).countEntries()
}

// GetIndex returns the row that has a tuple in the named unique index, false if there is none, and a *NotUniqueError if
// there are several. It is for generated code.
func GetIndex[K Key, V proto.Message](ctx context.Context, t IndexedTable[K, V], index string, key IndexKey) (row Row[K, V], ok bool, err error) {
	return oneRow[K, V](t.whole().v.unique(ctx, index, key))
}

// PeekUnique returns the value of the row of GetIndex from memory, under the rules of Table.Peek. It returns nil if no row has the
// tuple, or several do. It is for generated code.
//
//go:noinline
func PeekUnique(t interface{ untyped() *view }, name string, key IndexKey) any {
	v := t.untyped()
	indexes := v.residentIndexes()
	if key.err != nil { // no row has such a time
		return nil
	}
	return indexes.Only(v.t.gate, name, key.tokens)
}

func (v *view) lookup(ctx context.Context, name string, key IndexKey, opts []ReadOption) *query {
	entries, err := v.t.indexes.Lookup(name, key.tokens)
	q := &query{view: v, ctx: ctx, index: name, entries: &entries, err: cmp.Or(ctx.Err(), err, key.err)}
	q.prefix, q.bounds = entries.Prefix, store.WithPrefix(entries.Prefix)
	q.apply(opts)
	return q
}

// unique returns the only row that has a tuple. It needs no snapshot if the row file has the answer.
//
//go:noinline
func (v *view) unique(ctx context.Context, name string, key IndexKey) (*reader, error) {
	if g, err := v.getter(); err == nil && key.err == nil && ctx.Err() == nil {
		r, found := v.reader(), false
		if v.t.indexes.Only(g, name, key.tokens, func(row index.Found) bool { found = r.setFound(row); return found }) {
			return r.result(ctx, found, nil)
		}
		r.release()
	}
	return v.lookup(ctx, name, key, nil).onlyEntry()
}

// setFound makes a row that came with its record the current one. If it returns false, the row must be read by its key, which
// also finds the last accepted value of a rejected one, and reports any error.
func (r *reader) setFound(row index.Found) bool {
	if len(row.Record) == 0 {
		return false
	}
	rec, err := store.ParseRecord(row.Record)
	return err == nil && !rec.Rejected && r.t.parseKey(row.Key, r.key) == nil && r.setRow(&rec) == nil
}

// loadIndexed reads the row of an entry, which must exist.
func (q *query) loadIndexed(r *reader, g store.Getter, key string) error {
	if q.t.parseKey(key, r.key) == nil {
		if found, err := r.load(g); err != nil || found {
			return err
		}
	}
	return &IndexError{Table: q.t.Name, Index: q.index, Key: key, Problem: IndexExtra}
}

//go:noinline
func (q *query) countEntries() (n uint64, err error) {
	err = q.scan(func(store.Getter, store.Iterator) (bool, error) { n++; return true, nil })
	return n, err
}

// onlyEntry returns the row of the only entry.
func (q *query) onlyEntry() (*reader, error) {
	r, found := q.reader(), false
	err := q.scan(func(g store.Getter, it store.Iterator) (bool, error) {
		found = true
		first := q.entries.RowKey(it.Key())
		if err := q.loadIndexed(r, g, first); err != nil || !it.Next() {
			return false, err
		}
		e := &NotUniqueError{Table: q.t.Name, Index: q.index, Keys: []string{first}}
		for e.More = true; e.More && len(e.Keys) < MaxNotUniqueKeys; e.More = it.Next() {
			e.Keys = append(e.Keys, q.entries.RowKey(it.Key()))
		}
		return false, cmp.Or(it.Err(), error(e))
	})
	return r.result(q.ctx, found, err)
}
