package runtime

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
)

// Table reads the rows of one table from the fold, or from a snapshot if At returned it. Each read sees a consistent state.
// It is safe for concurrent use, and keeps serving after the fold has stopped, until Close.
type Table[K Key, V proto.Message] struct{ v *view }

// At returns the table as of a snapshot. It is valid until the snapshot is closed.
//
//go:noinline
func (t *Table[K, V]) At(s *Snapshot) *Table[K, V] {
	return &Table[K, V]{t.v.atSnapshot(s)}
}

// Get returns the row at k as a new message, or false if there is none.
//
//go:noinline
func (t *Table[K, V]) Get(ctx context.Context, k K) (V, bool, error) {
	r := t.v.reader()
	*r.key.(*K) = k
	m, err := r.getValue(ctx)
	v, ok := m.(V)
	return v, ok, err
}

// GetRow returns the row at k with its revision and time, or false if there is none.
//
//go:noinline
func (t *Table[K, V]) GetRow(ctx context.Context, k K) (Row[K, V], bool, error) {
	r := t.v.reader()
	*r.key.(*K) = k
	return oneRow[K, V](r.getWholeRow(ctx))
}

// GetInto resets dst and decodes the row at k into it, allocating only for the message's fields. If there is no row, it
// returns false and leaves dst unchanged.
//
//go:noinline
func (t *Table[K, V]) GetInto(ctx context.Context, k K, dst V) (bool, error) {
	r := t.v.reader()
	*r.key.(*K) = k
	return r.getInto(ctx, dst)
}

// Has reports whether there is a row at k, without decoding it. With the context of a running function of
// [AfterFirstPass], it is also true if the row is rejected, or k is outside the node's scope.
//
//go:noinline
func (t *Table[K, V]) Has(ctx context.Context, k K) (bool, error) {
	r := t.v.reader()
	*r.key.(*K) = k
	if has, err := r.getInto(ctx, nil); has || err != nil || !isSweeping(ctx) {
		return has, err
	}
	r = t.v.reader()
	*r.key.(*K) = k
	return r.mayExist()
}

// Peek returns the row at k from memory, without I/O. The message is shared and must not be changed. Peek panics before
// Start, on a table returned by At, and on one registered without Resident, where false could be a wrong answer.
//
// Peek does not allocate, unless it must convert a host or a path in k to its canonical spelling, as for a host in
// upper case or with a final dot.
//
//go:noinline
func (t *Table[K, V]) Peek(k K) (V, bool) {
	s := t.v.t
	if s.residents == nil || t.v.snap != nil || !s.ready.Load() {
		panic(t.v.peekMisuse())
	}
	v, ok := residentMessage(findResident(s, k)).(V)
	return v, ok
}

// List yields the rows of a prefix in key order.
//
//go:noinline
func (t *Table[K, V]) List(ctx context.Context, p Prefix[K], opts ...ReadOption) iter.Seq2[Row[K, V], error] {
	return rowsOf[K, V](t.v.list(ctx, p.raw, opts))
}

// Range yields the rows between two bounds in key order. It yields an error if a key encoding does not preserve order.
//
//go:noinline
func (t *Table[K, V]) Range(ctx context.Context, lo, hi Bound[K], opts ...ReadOption) iter.Seq2[Row[K, V], error] {
	return rowsOf[K, V](t.v.between(ctx, &lo.key, lo.kind, &hi.key, hi.kind, opts))
}

// Keys yields the keys of a prefix in order, and decodes no values.
//
//go:noinline
func (t *Table[K, V]) Keys(ctx context.Context, p Prefix[K], opts ...ReadOption) iter.Seq2[K, error] {
	q := t.v.list(ctx, p.raw, opts)
	q.keysOnly = true
	return func(yield func(K, error) bool) {
		q.each(func(r *reader, err error) bool { return yield(*r.key.(*K), err) })
	}
}

// First returns the first row of a prefix.
//
//go:noinline
func (t *Table[K, V]) First(ctx context.Context, p Prefix[K]) (Row[K, V], bool, error) {
	return oneRow[K, V](t.v.nearest(ctx, p.raw, nil, false))
}

// Last returns the last row of a prefix.
//
//go:noinline
func (t *Table[K, V]) Last(ctx context.Context, p Prefix[K]) (Row[K, V], bool, error) {
	return oneRow[K, V](t.v.nearest(ctx, p.raw, nil, true))
}

// Ceil returns the first row of a prefix whose key is at or after k.
//
//go:noinline
func (t *Table[K, V]) Ceil(ctx context.Context, p Prefix[K], k K) (Row[K, V], bool, error) {
	return oneRow[K, V](t.v.nearest(ctx, p.raw, &k, false))
}

// Floor returns the last row of a prefix whose key is at or before k.
//
//go:noinline
func (t *Table[K, V]) Floor(ctx context.Context, p Prefix[K], k K) (Row[K, V], bool, error) {
	return oneRow[K, V](t.v.nearest(ctx, p.raw, &k, true))
}

// Count returns the number of rows in a prefix. For a whole, hydrated table only the first call scans: the fold then
// maintains the count, across restarts. Any other prefix is scanned each time.
//
//go:noinline
func (t *Table[K, V]) Count(ctx context.Context, p Prefix[K]) (uint64, error) {
	return t.v.count(ctx, p.raw)
}

// Rejected yields the rejection of each key whose newest value was rejected, in key order.
//
//go:noinline
func (t *Table[K, V]) Rejected(ctx context.Context) iter.Seq2[*Rejection, error] {
	return t.v.rejected(ctx)
}

// Watch yields each accepted change under the prefixes, or in the whole table if there are none, in revision order and
// after it is committed. It ends with the context's error, with ErrLagged if the caller is too slow, or with ErrStopped
// when the fold stops. Changes committed before the iteration begins are left out; see WithInitial. A table returned by At
// can't be watched.
//
//go:noinline
func (t *Table[K, V]) Watch(ctx context.Context, prefixes []Prefix[K], opts ...WatchOption) iter.Seq2[Event[K, V], error] {
	w := t.v.newWatch(opts)
	for i := range prefixes {
		w.addPrefix(prefixes[i].raw)
	}
	return func(yield func(Event[K, V], error) bool) {
		w.each(ctx, func(e *rawEvent, err error) bool { return yield(eventOf[K, V](e), err) })
	}
}

// rowOf returns the reader's current row.
//
//go:noinline
func rowOf[K Key, V proto.Message](r *reader) (row Row[K, V]) {
	row.Key = *r.key.(*K)
	row.Value, _ = r.value.(V)
	row.Rev.key, row.Rev.revision, row.Time, row.Stale = row.Key, r.from.revisionOf(r.seq), r.time, r.stale
	row.Expires = r.expires
	return row
}

// oneRow returns the reader's row and releases the reader. A nil reader means no row.
//
//go:noinline
func oneRow[K Key, V proto.Message](r *reader, err error) (row Row[K, V], ok bool, _ error) {
	if r != nil {
		row = rowOf[K, V](r)
		r.release()
	}
	return row, r != nil, err
}

//go:noinline
func rowsOf[K Key, V proto.Message](q *query) Rows[K, V] {
	return func(yield func(Row[K, V], error) bool) {
		q.each(func(r *reader, err error) bool { return yield(rowOf[K, V](r), err) })
	}
}

// UnorderedTable is a Table with a key encoding that does not preserve order. It has no Range, Ceil or Floor, which would
// return wrong rows, and List sorts by the text of the keys.
type UnorderedTable[K Key, V proto.Message] struct{ t *Table[K, V] }

// RegisterUnordered is Register for an UnorderedTable. Generated code wraps it.
func RegisterUnordered[K Key, V proto.Message](b *Builder, d *Desc[K, V], opts ...TableOption) (*UnorderedTable[K, V], error) {
	t, err := Register(b, d, opts...)
	if err != nil {
		return nil, err
	}
	return &UnorderedTable[K, V]{t: t}, nil
}

// At returns the table as of a snapshot. It is valid until the snapshot is closed.
func (t *UnorderedTable[K, V]) At(s *Snapshot) *UnorderedTable[K, V] {
	return &UnorderedTable[K, V]{t: t.t.At(s)}
}

// Get returns the row at k as a new message, or false if there is none.
func (t *UnorderedTable[K, V]) Get(ctx context.Context, k K) (V, bool, error) { return t.t.Get(ctx, k) }

// GetRow returns the row at k with its revision and time, or false if there is none.
func (t *UnorderedTable[K, V]) GetRow(ctx context.Context, k K) (Row[K, V], bool, error) {
	return t.t.GetRow(ctx, k)
}

// GetInto decodes the value at k into dst, as Table.GetInto does.
func (t *UnorderedTable[K, V]) GetInto(ctx context.Context, k K, dst V) (bool, error) {
	return t.t.GetInto(ctx, k, dst)
}

// Has reports whether there is a row at k, without decoding it.
func (t *UnorderedTable[K, V]) Has(ctx context.Context, k K) (bool, error) { return t.t.Has(ctx, k) }

// Peek returns the row at k from memory; see Table.Peek.
func (t *UnorderedTable[K, V]) Peek(k K) (V, bool) { return t.t.Peek(k) }

// List yields the rows of a prefix by the text of their keys.
func (t *UnorderedTable[K, V]) List(ctx context.Context, p Prefix[K], opts ...ReadOption) iter.Seq2[Row[K, V], error] {
	return t.t.List(ctx, p, opts...)
}

// Keys yields the keys of a prefix by their text, and decodes no values.
func (t *UnorderedTable[K, V]) Keys(ctx context.Context, p Prefix[K], opts ...ReadOption) iter.Seq2[K, error] {
	return t.t.Keys(ctx, p, opts...)
}

// First returns the first row of a prefix by the text of the keys.
func (t *UnorderedTable[K, V]) First(ctx context.Context, p Prefix[K]) (Row[K, V], bool, error) {
	return t.t.First(ctx, p)
}

// Last returns the last row of a prefix by the text of the keys.
func (t *UnorderedTable[K, V]) Last(ctx context.Context, p Prefix[K]) (Row[K, V], bool, error) {
	return t.t.Last(ctx, p)
}

// Count returns the number of rows in a prefix; see Table.Count.
func (t *UnorderedTable[K, V]) Count(ctx context.Context, p Prefix[K]) (uint64, error) {
	return t.t.Count(ctx, p)
}

// Watch yields the changes under the prefixes after they are committed; see Table.Watch.
func (t *UnorderedTable[K, V]) Watch(ctx context.Context, prefixes []Prefix[K], opts ...WatchOption) iter.Seq2[Event[K, V], error] {
	return t.t.Watch(ctx, prefixes, opts...)
}

// Rejected yields the rejection of each key whose newest value was rejected, in key order.
func (t *UnorderedTable[K, V]) Rejected(ctx context.Context) iter.Seq2[*Rejection, error] {
	return t.t.Rejected(ctx)
}

// Log yields the changes of the rows in a prefix after a time; see Table.Log.
func (t *UnorderedTable[K, V]) Log(ctx context.Context, p Prefix[K], since time.Time) iter.Seq2[Change[K, V], error] {
	return t.t.Log(ctx, p, since)
}

// Revert gives the rows in a prefix their earlier values; see Table.Revert.
func (t *UnorderedTable[K, V]) Revert(ctx context.Context, p Prefix[K], o RevertOptions) (Reverted[K], error) {
	return t.t.Revert(ctx, p, o)
}
