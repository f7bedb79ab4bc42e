package fold

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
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
