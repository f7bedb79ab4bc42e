package fold

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/netip"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime/store"
)

// MatchKey is what the patterns of an index are matched against. It is for generated code.
type MatchKey struct {
	Host, Path string
	Addr       netip.Addr
}

// MatchIndex yields the rows that have a tuple in the named index's exact fields and whose patterns match, from one
// snapshot. The most specific come first, and rows with the same patterns in key order. It is for generated code.
func MatchIndex[K Key, V proto.Message](ctx context.Context, t IndexedTable[K, V], name string, key IndexKey, m MatchKey, opts ...ReadOption) iter.Seq2[Row[K, V], error] {
	return rowsOf[K, V](t.whole().v.match(ctx, name, key, m, opts))
}

// PeekIndex returns the value of the first row of MatchIndex from memory, or nil, under the rules of Table.Peek. It is for
// generated code.
func PeekIndex(t interface{ untyped() *view }, name string, key IndexKey, m MatchKey) any {
	return t.untyped().peekMatch(name, key, (*index.Query)(&m), nil)
}

// PeekAllIndex yields the rows of MatchIndex from memory, each as a *K and a V, under the rules of Table.Peek. It is for
// generated code. It has no type parameters, since a caller in a third package would then move yield to the heap.
func PeekAllIndex(t interface{ untyped() *view }, name string, key IndexKey, m MatchKey, yield func(key, value any) bool) {
	t.untyped().peekMatch(name, key, (*index.Query)(&m), func(row index.Row) bool { return yield(row.Key, row.Value) })
}

func (t *Table[K, V]) untyped() *view { return t.v }

func (t *UnorderedTable[K, V]) untyped() *view { return t.t.v }

// residentIndexes returns the indexes in memory, and panics where Peek does.
func (v *view) residentIndexes() *index.Resident {
	if v.t.residents == nil || v.snap != nil || !v.t.ready.Load() {
		panic(v.peekMisuse())
	}
	return v.t.lookups
}

// peekMatch yields the resident rows that match, or returns the value of the first if yield is nil.
//
//go:noinline
func (v *view) peekMatch(name string, key IndexKey, q *index.Query, yield func(index.Row) bool) any {
	indexes := v.residentIndexes()
	switch {
	case key.err != nil: // no row has such a time
	case yield == nil:
		return indexes.First(v.t.gate, name, key.tokens, q)
	default:
		indexes.All(v.t.gate, name, key.tokens, q, yield)
	}
	return nil
}

// patternQuery is the part of a query that finds the longest match.
type patternQuery struct {
	tuple []byte
	index.Query
}

func (v *view) match(ctx context.Context, name string, key IndexKey, m MatchKey, opts []ReadOption) *query {
	both := &struct { // one allocation
		query
		patternQuery
	}{query{view: v, ctx: ctx, index: name, err: cmp.Or(ctx.Err(), key.err)}, patternQuery{key.tokens, index.Query(m)}}
	q := &both.query
	q.patterns = &both.patternQuery
	q.apply(opts)
	if q.reverse {
		q.err = fmt.Errorf("read index %s of table %s: a match cannot be reversed", name, v.t.Name)
	}
	if q.page != nil {
		q.err = fmt.Errorf("read index %s of table %s: a match has no pages; use Limit alone", name, v.t.Name)
	}
	return q
}

// eachMatch reads each matching row into r and calls f, until that returns false.
func (q *query) eachMatch(r *reader, f func() bool) error {
	return q.inSnapshot(func(g store.Getter) error {
		return q.t.indexes.Match(q.ctx, g, q.index, q.patterns.tuple, &q.patterns.Query, func(row index.Found) (bool, error) {
			if r.setFound(row) {
				return f(), nil
			}
			err := q.loadIndexed(r, g, row.Key)
			return err == nil && f(), err
		})
	})
}
