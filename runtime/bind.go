package fold

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/store"
)

// Schema describes the tables of one bucket. Generated code declares one for each bucket of a package, and T is a struct
// with a field for each table. Pass it to Open of the module's root package.
type Schema[T any] struct {
	bucket string
	bind   func(*Binder) T
}

// NewSchema returns the schema of a bucket. It is for generated code.
func NewSchema[T any](bucket string, bind func(*Binder) T) Schema[T] { return Schema[T]{bucket, bind} }

// Bucket returns the bucket's name in the schema.
func (s Schema[T]) Bucket() string { return s.bucket }

// Bind returns the tables on b, and registers those that are new to it.
func (s Schema[T]) Bind(b *Binder) T { return s.bind(b) }

// Binder gives the tables of a [Schema] their fold and their writers. A write through them returns once the fold has
// applied it; see [WrittenError]. It is for the module's root package.
type Binder struct {
	*bound
	snap *Snapshot
	opts []WriterOption
}

// bound is what the copies of a Binder share. It changes only until Builder.Start.
type bound struct {
	b      *Builder
	tables []TableConfig
	views  map[*desc]*view
	err    error
}

// NewBinder returns a binder that registers tables on b, with the options that tables has for them.
func NewBinder(b *Builder, tables []TableConfig) *Binder {
	b.wholeSchema = true
	return &Binder{
		bound: &bound{b: b, tables: tables, views: map[*desc]*view{}},
		opts:  []WriterOption{WithLogicalBucket(b.logical), WithValidator(b.o.Validator)},
	}
}

// At returns a binder whose tables read a snapshot.
func (b *Binder) At(s *Snapshot) *Binder { return &Binder{b.bound, s, b.opts} }

// With returns a binder whose writers also have these options.
func (b *Binder) With(opts ...WriterOption) *Binder {
	return &Binder{b.bound, b.snap, slices.Concat(b.opts, opts)}
}

// Err returns the first error of registering a table, or an error if there are options for a table that was not bound.
func (b *Binder) Err() error {
	for _, c := range b.tables {
		if b.err == nil && b.views[c.d] == nil {
			return fmt.Errorf("an option names table %s, which is not in the schema", c.d.types.value.ProtoReflect().Descriptor().FullName())
		}
	}
	return b.err
}

func (b *Binder) view(d *desc) *view {
	v, ok := b.views[d]
	if !ok {
		var err error
		v, err = b.b.register(d, optionsOf(b.tables, d))
		b.views[d], b.err = v, cmp.Or(b.err, err)
	}
	switch {
	case b.snap == nil:
		return v
	case b.snap.of != b.b.running.Load():
		return v.at(foreignSnapshot{})
	}
	return v.at(b.snap.s)
}

// foreignSnapshot fails each read. A snapshot of another fold would report that rows are absent.
type foreignSnapshot struct{}

var errForeignSnapshot = errors.New("the snapshot belongs to another DB")

func (foreignSnapshot) Get([]byte, *store.Value) (bool, error) { return false, errForeignSnapshot }

func (foreignSnapshot) Iter(store.IterOptions) (store.Iterator, error) {
	return nil, errForeignSnapshot
}

func (b *Binder) writer(d *desc) *writer {
	w := newWriter(b.b.bucket, d, b.opts)
	w.reader, w.views = &b.b.running, b.views
	return w
}

// BindTable returns a table of a schema. It is for generated code, as are the other Bind functions.
//
//go:noinline
func BindTable[K Key, V proto.Message](b *Binder, d *Desc[K, V]) *Table[K, V] {
	return &Table[K, V]{b.view(&d.d)}
}

// BindUnorderedTable is BindTable for an UnorderedTable.
func BindUnorderedTable[K Key, V proto.Message](b *Binder, d *Desc[K, V]) *UnorderedTable[K, V] {
	return &UnorderedTable[K, V]{BindTable(b, d)}
}

// BindWriter returns the writer of a table of a schema.
//
//go:noinline
func BindWriter[K Key, V proto.Message](b *Binder, d *Desc[K, V]) *Writer[K, V] {
	return &Writer[K, V]{b.writer(&d.d)}
}

// BindKeyedWriter is BindWriter for a KeyedWriter.
//
//go:noinline
func BindKeyedWriter[K Key, V proto.Message](b *Binder, d *Desc[K, V]) *KeyedWriter[K, V] {
	return &KeyedWriter[K, V]{b.writer(&d.d)}
}

// optionsOf returns the options that tables has for d.
func optionsOf(tables []TableConfig, d *desc) (opts []TableOption) {
	for _, c := range tables {
		if c.d == d {
			opts = append(opts, c.opts...)
		}
	}
	return opts
}
