package runtime

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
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

// ParseListedKeys makes a table's lists parse each key. It reports whether they took keys from messages before.
func ParseListedKeys[K Key, V proto.Message](t *Table[K, V]) (took bool) {
	took, t.v.t.takesKeys = t.v.t.takesKeys, false
	return took
}

// GateOf returns the gate of a table's residents.
func GateOf[K Key, V proto.Message](t *Table[K, V]) *resident.Gate { return t.v.t.gate }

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

type hopFuncs Hooks[hopKey, *wrapperspb.StringValue]

type hopHooks interface {
	load(context.Context, Rows[hopKey, *wrapperspb.StringValue]) error
	apply(context.Context, []Event[hopKey, *wrapperspb.StringValue]) error
}

func (f hopFuncs) load(ctx context.Context, rows Rows[hopKey, *wrapperspb.StringValue]) error {
	return CallHook(ctx, f.Load, rows)
}

func (f hopFuncs) apply(ctx context.Context, events []Event[hopKey, *wrapperspb.StringValue]) error {
	return CallHook(ctx, f.Apply, events)
}

// A nil func is not a hook, so that a table need not build its arguments. A method always is one.
func TestHooksOf(t *testing.T) {
	hooks := func(h hopHooks) rawHooks {
		var o tableOptions
		o.apply([]TableOption{HooksOf[hopFuncs](h, hopHooks.load, hopHooks.apply)})
		return o.hooks
	}
	want := errors.New("called")
	apply := func(context.Context, []Event[hopKey, *wrapperspb.StringValue]) error { return want }
	for _, c := range []struct {
		name        string
		hooks       hopHooks
		load, apply bool
	}{
		{"none", nil, false, false},
		{"no funcs", hopFuncs{}, false, false},
		{"one func", hopFuncs{Apply: apply}, false, true},
		{"methods", struct{ hopFuncs }{hopFuncs{Apply: apply}}, true, true},
	} {
		h := hooks(c.hooks)
		if (h.load != nil) != c.load || (h.apply != nil) != c.apply {
			t.Errorf("%s: Load %v, Apply %v", c.name, h.load != nil, h.apply != nil)
		}
		if h.load != nil && h.load(t.Context(), nil) != nil {
			t.Errorf("%s: Load fails", c.name)
		}
		if h.apply != nil && h.apply(t.Context(), nil) != want {
			t.Errorf("%s: Apply is another", c.name)
		}
	}
}

func TestWhichEventsChangeARow(t *testing.T) {
	for policy, drops := range map[foldv1.OnAgeOut]bool{foldv1.OnAgeOut_ON_AGE_OUT_KEEP: false, foldv1.OnAgeOut_ON_AGE_OUT_DROP: true} {
		tb := &table{Table: &rowcodec.Table{Schema: &schema.Table{OnAgeOut: policy}}}
		for op, want := range map[Op]bool{0: false, OpPut: true, OpDelete: true, OpPurge: true, OpAgedOut: drops} {
			if got := tb.changesRow(op); got != want {
				t.Errorf("%v under %v: got %v", op, policy, got)
			}
		}
	}
}

// TestParseIsCalledOnceAtATime: an audit's changes are parsed while others are received.
func TestParseIsCalledOnceAtATime(t *testing.T) {
	var within, most atomic.Int32
	k := &applyHandler[string]{parse: func(u *kv.Update) (string, bool) {
		if n := within.Add(1); n > most.Load() {
			most.Store(n)
		}
		runtime.Gosched()
		within.Add(-1)
		return u.Key, true
	}}
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			for range 100 {
				k.Parse(&follower.Batch{Updates: make([]kv.Update, 1000)}, 0)
			}
		})
	}
	both.Wait()
	if most.Load() != 1 {
		t.Errorf("%d calls of parse at a time", most.Load())
	}
}
