package fold

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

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
