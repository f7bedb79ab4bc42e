package fold

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/store"
)

// Event is one accepted change of one row.
type Event[K Key, V proto.Message] struct {
	Op     Op
	Reason Reason
	Key    K
	// New is the row's new value; nil unless Op is OpPut. It is shared with other readers, and the row's index entries are
	// made of it after the hooks: don't change it.
	New V
	Rev Rev[K]
	// Time is the server's time of the change.
	Time time.Time
	// Hydrating: the fold had not yet caught up for the first time.
	Hydrating bool

	old oldSource[K, V]
	at  int
}

// ErrNoOld: this event was not asked to know the row's earlier value; Watch does so under WithOld.
var ErrNoOld = errors.New("old value not kept")

// Old is the row's value before this event; false when it had none. In a hook it may be called until the hook
// returns, and reads the store as it was before the batch, plus the batch so far. In a Watch it needs WithOld.
func (e Event[K, V]) Old() (V, bool, error) {
	if e.old == nil {
		var zero V
		return zero, false, ErrNoOld
	}
	return e.old.oldOf(e.at)
}

// oldSource finds the value before the event at a place of its batch.
type oldSource[K Key, V proto.Message] interface {
	oldOf(at int) (V, bool, error)
}

// Hooks are what a table calls in the fold's own order. Each func may be nil.
type Hooks[K Key, V proto.Message] struct {
	// Load is called once at Start, before anything is applied, with the rows that were on disk.
	Load func(context.Context, iter.Seq2[Row[K, V], error]) error
	// Apply is called for each batch that has events of the table, in revision order, before the batch is committed. An
	// error or a panic repeats the batch after a pause, and 16 in a row stop the fold unless Options.KeepRetrying is set.
	// To refuse one row and go on with the rest, return Reject. After a crash a batch may be repeated too: hooks are
	// at-least-once. The slice is valid until Apply returns. ctx ends when the fold stops.
	Apply func(context.Context, []Event[K, V]) error
}

// eventBatch is a hookBatch without its types.
type eventBatch interface {
	// fill sets the batch to the parts' events and returns their number.
	fill([]part) int
	// apply calls the hook with all events.
	apply(context.Context) error
	// applyRange calls the hook with a copy of the events from lo up to hi, except those marked in skip.
	applyRange(ctx context.Context, lo, hi int, skip []bool) error
	// replacePut turns a put into OpDelete, or with 0 into an event that Old ignores.
	replacePut(at int, op Op)
}

// hookBatch is the events of one call to Apply, and what came before each.
type hookBatch[K Key, V proto.Message] struct {
	t      *tableState[K, V]
	g      store.Getter
	events []Event[K, V]
	byKey  map[K][]int

	hydrating bool
}

func (b *hookBatch[K, V]) fill(parts []part) int {
	b.events, b.byKey = b.events[:0], nil
	for _, p := range parts {
		b.events = append(b.events, p.(*tablePart[K, V]).events...)
	}
	for i := range b.events {
		e := &b.events[i]
		e.old, e.at, e.Hydrating = b, i, b.hydrating
	}
	return len(b.events)
}

func (b *hookBatch[K, V]) apply(ctx context.Context) error { return b.t.callApply(ctx, b.events) }

func (b *hookBatch[K, V]) applyRange(ctx context.Context, lo, hi int, skip []bool) error {
	events := make([]Event[K, V], 0, hi-lo)
	for i := lo; i < hi; i++ {
		if !skip[i] {
			events = append(events, b.events[i])
		}
	}
	if len(events) == 0 {
		return nil
	}
	return b.t.callApply(ctx, events)
}

func (b *hookBatch[K, V]) replacePut(at int, op Op) {
	var none V
	b.events[at].Op, b.events[at].New = op, none
}

func (b *hookBatch[K, V]) oldOf(at int) (V, bool, error) {
	k := b.events[at].Key
	if b.byKey == nil {
		b.byKey = make(map[K][]int, len(b.events))
		for i := range b.events {
			b.byKey[b.events[i].Key] = append(b.byKey[b.events[i].Key], i)
		}
	}
	places := b.byKey[k]
	for i := len(places) - 1; i >= 0; i-- {
		if places[i] >= at {
			continue
		}
		switch e := &b.events[places[i]]; {
		case e.Op == OpPut:
			return proto.Clone(e.New).(V), true, nil
		case b.t.removes(e.Op):
			var zero V
			return zero, false, nil
		}
	}
	if b.g == nil {
		var zero V
		return zero, false, nil
	}
	row, ok, err := b.t.readRow(b.g, k)
	return row.Value, ok, err
}
