package fold

import (
	"context"

	"google.golang.org/protobuf/proto"
)

// TableOption configures a table at Register. Register returns an error for hooks of another table.
type TableOption interface{ applyTable(*tableOptions) }

type tableOptions struct {
	resident    bool
	hooks       rawHooks
	validator   Validator
	derivations []*derivation
}

type tableOption func(*tableOptions)

func (f tableOption) applyTable(o *tableOptions) { f(o) }

// Resident keeps every row of the table decoded in memory, so that Peek can read it without I/O or allocation. It also keeps
// the indexes that have a PeekBy method.
func Resident() TableOption { return tableOption(func(o *tableOptions) { o.resident = true }) }

// WithHooks sets the table's hooks. Generated code wraps it.
//
//go:noinline
func WithHooks[K Key, V proto.Message](h Hooks[K, V]) TableOption {
	var zero V
	raw := &rawHooks{types: tableTypes{(*K)(nil), zero}}
	if h.Load != nil {
		raw.load = func(ctx context.Context, q *query) error { return h.Load(ctx, rowsOf[K, V](q)) }
	}
	if h.Apply != nil {
		raw.apply = func(ctx context.Context, raw []rawEvent) error {
			events := make([]Event[K, V], len(raw))
			for i := range raw {
				events[i] = eventOf[K, V](&raw[i])
			}
			return h.Apply(ctx, events)
		}
	}
	return raw
}

func (o *tableOptions) apply(opts []TableOption) {
	for _, opt := range opts {
		if opt != nil {
			opt.applyTable(o)
		}
	}
}

// ReadOption configures List, Range, Keys, or a listing of an index.
type ReadOption interface{ applyRead(*readOptions) }

type readOptions struct {
	reverse  bool
	keysOnly bool
	limit    int
	page     *page // or nil
}

type readOption func(*readOptions)

func (f readOption) applyRead(o *readOptions) { f(o) }

// Reverse iterates from the last row to the first.
func Reverse() ReadOption { return readOption(func(o *readOptions) { o.reverse = true }) }

// Limit stops after n rows. If n is less than 1, there is no limit.
func Limit(n int) ReadOption { return readOption(func(o *readOptions) { o.limit = n }) }

// KeysOnly leaves Row.Value nil, and decodes nothing.
func KeysOnly() ReadOption { return readOption(func(o *readOptions) { o.keysOnly = true }) }

func (o *readOptions) apply(opts []ReadOption) {
	for _, opt := range opts {
		if opt != nil {
			opt.applyRead(o)
		}
	}
}
