package fold

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/kv"
)

// KeyedWriter is the Writer of a table with a key-only variable: each write takes the key as well as the value. If the
// value's key fields differ from the key, nothing is sent, and the error is a KEY_VALUE_MISMATCH *Rejection.
type KeyedWriter[K Key, V proto.Message] struct{ w *writer }

// NewKeyedWriter is NewWriter for a KeyedWriter. Generated code wraps it.
//
//go:noinline
func NewKeyedWriter[K Key, V proto.Message](b Bucket, d *Desc[K, V], opts ...WriterOption) *KeyedWriter[K, V] {
	return &KeyedWriter[K, V]{newWriter(b, &d.d, opts)}
}

// CreateAt writes the row, or returns an *ExistsError if it exists.
//
//go:noinline
func (w *KeyedWriter[K, V]) CreateAt(ctx context.Context, k K, v V) (Rev[K], error) {
	return revOf[K](w.w.write(ctx, kv.BatchCreate, &k, v, nil, 0))
}

// PutAt writes the row unconditionally.
//
//go:noinline
func (w *KeyedWriter[K, V]) PutAt(ctx context.Context, k K, v V) (Rev[K], error) {
	return revOf[K](w.w.write(ctx, kv.BatchPut, &k, v, nil, 0))
}

// UpdateAt writes the row if its current revision is at; see Writer.Update.
//
//go:noinline
func (w *KeyedWriter[K, V]) UpdateAt(ctx context.Context, k K, v V, at Rev[K]) (Rev[K], error) {
	return revOf[K](w.w.write(ctx, kv.BatchUpdate, &k, v, &at.key, at.seq))
}

// Delete removes the row. Deleting a row that does not exist is not an error, except with At.
//
//go:noinline
func (w *KeyedWriter[K, V]) Delete(ctx context.Context, k K, opts ...DeleteOption) error {
	_, _, err := w.w.delete(ctx, &k, opts)
	return err
}

// DeleteRev is like Delete, and returns the revision of the delete, for WaitApplied.
//
//go:noinline
func (w *KeyedWriter[K, V]) DeleteRev(ctx context.Context, k K, opts ...DeleteOption) (Rev[K], error) {
	return revOf[K](w.w.delete(ctx, &k, opts))
}

// Mutate reads, changes and conditionally writes the row; see Writer.Mutate.
//
//go:noinline
func (w *KeyedWriter[K, V]) Mutate(ctx context.Context, k K, f func(V, bool) (V, error)) (Rev[K], error) {
	return revOf[K](w.w.mutate(ctx, &k, func(m any, exists bool) (proto.Message, error) { return f(m.(V), exists) }))
}

// PutInAt adds a PutAt to the batch.
//
//go:noinline
func (w *KeyedWriter[K, V]) PutInAt(b *Batch, k K, v V) {
	w.w.writeIn(b, kv.BatchPut, &k, v, nil, 0)
}

// CreateInAt adds a CreateAt to the batch. Commit returns an *ExistsError if the row exists.
//
//go:noinline
func (w *KeyedWriter[K, V]) CreateInAt(b *Batch, k K, v V) {
	w.w.writeIn(b, kv.BatchCreate, &k, v, nil, 0)
}

// UpdateInAt adds an UpdateAt to the batch. Commit returns a *ConflictError if the row's revision is not at.
//
//go:noinline
func (w *KeyedWriter[K, V]) UpdateInAt(b *Batch, k K, v V, at Rev[K]) {
	w.w.writeIn(b, kv.BatchUpdate, &k, v, &at.key, at.seq)
}

// DeleteIn adds a Delete to the batch.
//
//go:noinline
func (w *KeyedWriter[K, V]) DeleteIn(b *Batch, k K, opts ...DeleteOption) {
	w.w.deleteIn(b, &k, opts)
}

// RevIn returns the revision that a committed batch gave the row, by a write or a delete. It returns false if the batch is
// not committed or has no operation on the row.
//
//go:noinline
func (w *KeyedWriter[K, V]) RevIn(b *Batch, k K) (Rev[K], bool) {
	key, seq := w.w.revIn(b, &k)
	rev, _ := revOf[K](key, seq, nil)
	return rev, key != nil
}
