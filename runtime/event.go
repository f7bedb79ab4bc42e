package fold

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime/kv"
)

// Event is one accepted change of one row.
type Event[K Key, V proto.Message] struct {
	// Op says what has happened. A row is gone after OpDelete and after OpPurge, so handle both. After OpAgedOut it is gone
	// only from a table with ON_AGE_OUT_DROP.
	Op     Op
	Reason Reason
	Key    K
	// New is the row's new value, or nil unless Op is OpPut. It must not be changed: other readers share it, and index entries
	// are computed from it after the hooks.
	New V
	Rev Rev[K]
	// Time is the server's time of the change.
	Time time.Time
	// Hydrating is set if the fold had not yet caught up for the first time.
	Hydrating bool

	old oldSource
	at  int
}

// ErrNoOld is returned by Event.Old if the earlier value was not kept; see WithOld.
var ErrNoOld = errors.New("old value not kept")

// Old returns the row's value before this event, or false if there was none. In a hook it may be called until the hook
// returns, and takes earlier events of the batch into account. In a Watch it requires WithOld.
//
//go:noinline
func (e Event[K, V]) Old() (V, bool, error) {
	m, err := oldValue(e.old, e.at)
	v, ok := m.(V)
	return v, ok, err
}

// oldSource returns the value before the event at a position of its batch, or nil if there was none.
type oldSource interface {
	oldOf(at int) (proto.Message, error)
}

//go:noinline
func oldValue(s oldSource, at int) (any, error) {
	if s == nil {
		return nil, ErrNoOld
	}
	return s.oldOf(at)
}

// rawEvent is an Event without type parameters.
type rawEvent struct {
	op        Op
	reason    Reason
	hydrating bool
	at        int32
	key       anyKey
	value     any // a V, or nil
	seq       uint64
	time      time.Time
	old       oldSource
}

func newRawEvent(u *kv.Update, op Op, k anyKey, m proto.Message) rawEvent {
	return rawEvent{op: op, reason: u.Reason, key: k, value: m, seq: u.Version.Seq(), time: u.Time()}
}

//go:noinline
func eventOf[K Key, V proto.Message](raw *rawEvent) (e Event[K, V]) {
	if k, ok := raw.key.(*K); ok {
		e.Key, e.Rev.key = *k, *k
	}
	e.New, _ = raw.value.(V)
	e.Op, e.Reason, e.Rev.seq, e.Time, e.Hydrating = raw.op, raw.reason, raw.seq, raw.time, raw.hydrating
	e.old, e.at = raw.old, int(raw.at)
	return e
}

// Hooks are the functions that a fold calls for a table, one at a time. Each may be nil.
type Hooks[K Key, V proto.Message] struct {
	// Load is called once at Start, before anything is applied, with the rows that were on disk. If it fails and
	// Options.KeepRetrying is set, it may be called again with the bucket's newer rows, which Apply then gets too.
	Load func(context.Context, iter.Seq2[Row[K, V], error]) error
	// Apply is called for each batch that has events of the table, in revision order, before the batch is committed. An
	// error or a panic repeats the batch after a pause, and 16 in a row stop the fold unless Options.KeepRetrying is set.
	// A retry may have newer events too, or be divided to find the failing row. That row is left out once it is replaced.
	// To refuse one row and go on with the rest, return Reject. After a crash a batch may be repeated too: hooks are
	// at-least-once. The slice is valid until Apply returns. ctx ends when the fold stops.
	Apply func(context.Context, []Event[K, V]) error
}
