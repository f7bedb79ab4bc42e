package fold

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
)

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
