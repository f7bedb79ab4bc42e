package fold

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// JudgeTyped judges a put of the table's key shape without decoding, and decoded; codec is how the value was decoded.
func JudgeTyped[K Key, V proto.Message](d *Desc[K, V], key string, value []byte, contentType string) (passes, accepted bool) {
	c, err := d.d.compile()
	if err != nil || !c.Schema.Matches(key) {
		return false, false
	}
	u := &kv.Update{Key: key, Value: value, ContentType: contentType, Op: kv.OpPut, Version: kv.Revision(1)}
	passes = c.Passes(u, &rowcodec.Scratch{}, c.ValidKey)
	_, rej := c.parsePut(u, new(K))
	return passes, rej == nil
}

// Fill sets a value's key fields.
func Fill[K Key, V proto.Message](d *Desc[K, V], v V, k K) error { return d.d.fill(v, &k) }

// JudgeBoth calls JudgeTyped without a content type.
func JudgeBoth[K Key, V proto.Message](d *Desc[K, V], key string, value []byte) (onWire, accepted bool) {
	return JudgeTyped(d, key, value, "")
}

// SetRefoldRows sets the number of rows that a refold reads in one batch.
func (b *Builder) SetRefoldRows(n int) { b.refoldRows = n }

// Fits reports whether an artifact fits a fold of these tables.
func (b *Builder) Fits(artifact store.Snapshot) (repair.Fit, error) {
	return newTableSink(b.tables, b.store, Events{}).fits(artifact)
}

// OptionsOf returns the options of c, for Register.
func OptionsOf(c TableConfig) []TableOption { return c.opts }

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
