package fold

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// rawHooks are Hooks without type parameters.
type rawHooks struct {
	types tableTypes
	load  func(context.Context, *query) error
	apply func(context.Context, []rawEvent) error
}

func (h *rawHooks) applyTable(o *tableOptions) { o.hooks = *h }

// callHook calls f, and returns its error or panic as a *HookError.
func (t *table) callHook(first, last uint64, f func() error) (err error) {
	defer func() {
		p := recover()
		if p != nil {
			err = fmt.Errorf("%v\n%s", p, debug.Stack())
		}
		if err != nil {
			err = &HookError{Table: t.Name, First: first, Last: last, Panicked: p != nil, Err: err}
		}
	}()
	return f()
}

// hookRun passes a table's events of one commit to its Apply hook.
type hookRun struct {
	t      *table
	events []rawEvent
	keys   []string // the NATS keys of events
	prev   []int    // by event: the previous event of the same key, or -1; computed on first use
	omit   []bool   // by event: the hook does not get it, since it has been replaced; may be nil
}

func (h *hookRun) omits(at int) bool { return h.omit != nil && h.omit[at] }

// runHook calls the Apply hook if the batches have events of the table.
func (k *tableSink) runHook(ctx context.Context, t *table, batches []*follower.Batch) error {
	n, hydrating := t.countEvents(batches), !k.hydrated.Load()
	if n == 0 {
		return nil
	}
	h := &hookRun{t: t, events: make([]rawEvent, 0, n), keys: make([]string, 0, n)}
	for u, e := range t.events(batches) {
		ev := newRawEvent(u, e.op, e.key, e.value)
		ev.old, ev.at, ev.hydrating = h, int32(len(h.events)), hydrating
		h.events, h.keys = append(h.events, ev), append(h.keys, u.Key)
	}
	if k.attempt.searching() {
		return k.search(ctx, newRedelivery(h, k.log), batches)
	}
	err := h.apply(ctx, h.events)
	if rejected := rejectionsIn(err); rejected != nil {
		return newRedelivery(h, k.log).run(ctx, batches, rejected)
	}
	return err
}

func (h *hookRun) apply(ctx context.Context, events []rawEvent) error {
	if len(events) == 0 {
		return nil
	}
	err := h.t.callHook(events[0].seq, events[len(events)-1].seq, func() error { return h.t.hooks.apply(ctx, events) })
	if e, ok := errors.AsType[*HookError](err); ok && rejectionsIn(err) == nil {
		e.Err = h.scrub(e.Err, events...)
	}
	return err
}

func (h *hookRun) oldOf(at int) (proto.Message, error) {
	if h.prev == nil {
		after := make(map[string]int, len(h.keys)) // one past the key's latest event
		for i, key := range h.keys {
			h.prev, after[key] = append(h.prev, after[key]-1), i+1
		}
	}
	for i := h.prev[at]; i >= 0; i = h.prev[i] {
		if e := &h.events[i]; h.t.changesRow(e.op) && !h.omits(i) {
			m, _ := e.value.(proto.Message)
			return proto.Clone(m), nil
		}
	}
	var loader rowcodec.Loader
	defer loader.Release()
	row, err := loader.Load(h.t.store, h.keys[at])
	if err != nil || !row.Exists {
		return nil, err
	}
	return h.t.DecodeRecord(h.keys[at], row.Record)
}

// HookError reports a hook that returned an error or panicked.
type HookError struct {
	Table string
	// First and Last are the revisions of the events that it failed on. They are 0 for Load.
	First, Last uint64
	// Panicked is true if Err holds a panic's value and stack.
	Panicked bool
	Err      error

	load    bool
	removal bool      // it fails on one event, which is no put
	keys    *[]string // a pointer keeps the struct comparable
}

// Keys returns the NATS key of the row that the hook fails on, or nil if that is not known. The fold finds the row of an Apply hook at
// the third failure. It never divides an atomic batch, so for a row in one there are all of the batch's keys in the table.
func (e *HookError) Keys() []string {
	if e.keys == nil {
		return nil
	}
	return slices.Clone(*e.keys)
}

// maxNamedKeys is the most keys that a message lists.
const maxNamedKeys = 20

func (e *HookError) Error() string {
	verb := "returned"
	if e.Panicked {
		verb = "panicked"
	}
	return fmt.Sprintf("hook of table %s %s on %s: %v", e.Table, verb, e.place(), e.Err)
}

// place describes what the hook failed on.
func (e *HookError) place() string {
	keys, revisions := e.Keys(), fmt.Sprintf("revisions %d to %d", e.First, e.Last)
	switch {
	case e.load && len(keys) == 0:
		return "loading the stored rows"
	case e.load:
		return fmt.Sprintf("loading key %q", keys[0])
	case len(keys) == 0:
		return revisions
	case len(keys) == 1:
		return fmt.Sprintf("key %q, revision %d", keys[0], e.First)
	case len(keys) > maxNamedKeys:
		return fmt.Sprintf("the atomic batch of keys %q and %d more, %s", keys[:maxNamedKeys], len(keys)-maxNamedKeys, revisions)
	}
	return fmt.Sprintf("the atomic batch of keys %q, %s", keys, revisions)
}

func (e *HookError) Unwrap() error { return e.Err }

// Hint returns advice for the operator: that of Err, if it has any.
func (e *HookError) Hint() string {
	switch hint := Hint(e.Err); {
	case hint != "" || e.keys == nil:
		return hint
	case e.removal:
		return "the hook fails on a removal, whose Event.New is nil; if that is the cause, fix the hook, or write the row again"
	case e.load:
		return "if the row's value is the cause, overwrite or delete it in the bucket, and start again while NATS answers"
	}
	return "if the row's value is the cause, overwrite or delete it in the bucket; the node then goes on by itself"
}

// failingKeys returns the first keys of the rows that a hook has failed on with err.
func failingKeys(err error) []string {
	e, ok := errors.AsType[*HookError](err)
	if !ok {
		return nil
	}
	keys := e.Keys()
	return keys[:min(len(keys), maxNamedKeys)]
}

// mayCorrect reports whether a write of key at rev replaces a row that a hook has failed on with err.
func mayCorrect(err error, key string, rev uint64) bool {
	e, ok := errors.AsType[*HookError](err)
	return ok && e.Last < rev && slices.Contains(e.Keys(), key)
}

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
