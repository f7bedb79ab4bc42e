package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/netip"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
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
	if g, err := v.getter(); err == nil && key.err == nil && v.checkContext(ctx) == nil && !v.t.mayExpire() {
		r, found := v.reader(), false
		take := func(row index.Found) bool {
			found = r.setFound(row)
			return found
		}
		answered := v.t.indexes.Only(g, name, key.tokens, take)
		if answered {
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
	if err != nil || rec.Rejected {
		return false
	}
	if r.takesKeys() {
		return r.setRowAndKey(&rec)
	}
	return r.t.parseKey(row.Key, r.key) == nil && r.setRow(&rec) == nil
}

// loadEntry is loadIndexed for a reader that takes keys from messages, and so need not parse the entry's. If it
// returns false, the row must be read with loadIndexed.
func (q *query) loadEntry(r *reader, g store.Getter, entry []byte) bool {
	r.storeKey = q.entries.AppendStoreKey(r.storeKey[:0], entry)
	if found, err := g.Get(r.storeKey, &r.stored); err != nil || !found {
		return false
	}
	defer r.stored.Release()
	return r.setFound(index.Found{Record: r.stored.Bytes})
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
		e := &NotUniqueError{Table: q.t.Name, Index: q.index, More: true}
		for ; e.More && len(e.Keys) < MaxNotUniqueKeys; e.More = it.Next() {
			e.Keys = append(e.Keys, q.entries.RowKey(it.Key()))
		}
		if len(e.Keys) > 1 {
			e.Keys = q.t.withoutExpired(g, e.Keys)
		}
		if err := cmp.Or(it.Err(), q.loadIndexed(r, g, e.Keys[0])); err != nil {
			return false, err
		}
		if len(e.Keys) > 1 || e.More {
			return false, e
		}
		return false, r.loadExpiry(g)
	})
	return r.result(q.ctx, found, err)
}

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

// mustBeResident panics where Peek does.
func (v *view) mustBeResident() {
	if v.t.residents == nil || v.snap != nil || !v.t.ready.Load() {
		panic(v.peekMisuse())
	}
}

// residentIndexes returns the indexes in memory, and panics where Peek does.
func (v *view) residentIndexes() *index.Resident {
	v.mustBeResident()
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
		q.err = fmt.Errorf("read index %s of table %s: a match can't be paged; pass Limit without Page", name, v.t.Name)
	}
	return q
}

// eachMatch reads each matching row into r and calls f, until that returns false.
func (q *query) eachMatch(r *reader, f func() bool) error {
	return q.inSnapshot(func(g store.Getter) error {
		return q.t.indexes.Match(q.ctx, g, q.index, q.patterns.tuple, &q.patterns.Query, func(row index.Found) (bool, error) {
			var err error
			if !r.setFound(row) {
				err = q.loadIndexed(r, g, row.Key)
			}
			if err == nil {
				err = r.loadExpiry(g)
			}
			return err == nil && f(), err
		})
	})
}

// maxIndexProblems is the most differences that an IndexReport lists.
const maxIndexProblems = 20

// IndexReport is the result of VerifyIndexes.
type IndexReport struct {
	// Indexes, Rows and Entries count what was checked.
	Indexes, Rows, Entries uint64
	// Problems holds the first 20 differences. Found counts all of them.
	Problems []*IndexError
	Found    uint64
}

// Err returns nil if there are no differences. Otherwise the error wraps each of Problems, and matches store.ErrCorrupt.
func (r *IndexReport) Err() error {
	if r.Found == 0 {
		return nil
	}
	errs := make([]error, len(r.Problems))
	for i, p := range r.Problems {
		errs[i] = p
	}
	return fmt.Errorf("indexes disagree with the rows in %d places: %w", r.Found, errors.Join(errs...))
}

// VerifyIndexes compares the indexes of all tables with the rows, both ways, in one snapshot while the fold runs.
// Differences go into the report; an error means that a read failed.
func (f *Fold) VerifyIndexes(ctx context.Context) (*IndexReport, error) {
	snap, err := f.snapshot()
	if err != nil {
		return nil, fmt.Errorf("verify indexes: %w", err)
	}
	defer func() { _ = snap.Close() }()
	return verifyIndexes(ctx, snap, indexesOf(f.sink.tables))
}

// VerifyIndexesOf is Fold.VerifyIndexes for a store that no fold has open. It needs only the descriptors of the bucket's
// tables, and skips those without indexes.
func VerifyIndexesOf(ctx context.Context, g store.Getter, messages ...protoreflect.MessageDescriptor) (*IndexReport, error) {
	var all []*index.Table
	for _, md := range messages {
		c, err := rowcodec.Compile(dynamicpb.NewMessageType(md))
		if err != nil {
			return nil, fmt.Errorf("verify indexes: %w", err)
		}
		x, err := index.Compile(c, nil)
		if err != nil {
			return nil, fmt.Errorf("verify indexes: %w", err)
		}
		if x != nil {
			all = append(all, x)
		}
	}
	return verifyIndexes(ctx, g, all)
}

// CheckIndexes checks, without descriptors, that each entry of a built index refers to a key that has a row. Only
// VerifyIndexes and VerifyIndexesOf find missing entries and wrong values. unmarked counts the entries of no built index:
// a crash during a rebuild leaves some, and the next start removes them.
func CheckIndexes(ctx context.Context, g store.Getter) (r *IndexReport, unmarked uint64, err error) {
	r, unmarked, err = indexReport(g, func(v *index.Verifier) error { return v.CheckKeys(ctx) })
	if err != nil {
		err = fmt.Errorf("check indexes: %w", err)
	}
	return r, unmarked, err
}

func verifyIndexes(ctx context.Context, g store.Getter, tables []*index.Table) (*IndexReport, error) {
	r, _, err := indexReport(g, func(v *index.Verifier) error {
		for _, x := range tables {
			if err := v.Verify(ctx, x); err != nil {
				return err
			}
		}
		return nil
	})
	return r, err
}

// indexReport returns what check finds.
func indexReport(g store.Getter, check func(*index.Verifier) error) (r *IndexReport, unmarked uint64, err error) {
	r = &IndexReport{}
	v := index.Verifier{Store: g, OnProblem: func(table, name, key string, p index.Problem) {
		r.Found++
		if len(r.Problems) < maxIndexProblems {
			r.Problems = append(r.Problems, &IndexError{Table: table, Index: name, Key: key, Problem: IndexProblem(p)})
		}
	}}
	if err := check(&v); err != nil {
		return nil, 0, err
	}
	r.Indexes, r.Rows, r.Entries = v.Indexes, v.Rows, v.Entries
	return r, v.Unmarked, nil
}
