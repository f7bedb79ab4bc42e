package fold

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// WithIndexes returns a table's description with other indexes, as in a later version of its schema.
func WithIndexes[K Key, V proto.Message](d *Desc[K, V], edit func([]schema.Index) []schema.Index) *Desc[K, V] {
	e := &Desc[K, V]{d.d}
	e.d.compile = sync.OnceValues(func() (*codec, error) {
		c, err := d.d.compile()
		if err != nil {
			return nil, err
		}
		edited, table := *c.Table, *c.Schema
		table.Indexes = edit(slices.Clone(table.Indexes))
		edited.Schema = &table
		return &codec{Table: &edited, keyFuncs: c.keyFuncs}, nil
	})
	return e
}

// BuildIndexes runs the part of the builder's Start that builds the indexes, with the given batch size.
func BuildIndexes(ctx context.Context, b *Builder, limit int, told func(RebuildProgress)) error {
	build := b.indexBuild()
	b.o.Events.Rebuild, build.MaxOps = told, limit
	return build.Run(ctx)
}

// IndexKeys returns the store keys of all index entries.
func IndexKeys(g store.Getter) (keys []string, err error) {
	prefix := []byte{byte(store.SpaceIndex)}
	it, err := g.Iter(store.IterOptions{Lower: prefix, Upper: store.PrefixEnd(prefix)})
	if err != nil {
		return nil, err
	}
	for it.Next() {
		keys = append(keys, string(it.Key()))
	}
	return keys, it.Close()
}
