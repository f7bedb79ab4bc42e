package fold

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/secret"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Reject returns the error with which an Apply hook refuses the value of one of its events. The update becomes a Rejection
// with code Hook and reason err, and the table's on_reject decides what happens to the row. Apply is called again at once
// with the other events, earlier ones included; under ON_REJECT_DROP_ROW an OpDelete replaces the refused one.
//
// The error may be wrapped, and errors.Join refuses several events at once. Joined with any other error it fails the batch.
// Only an OpPut can be refused: any other event is left out of the next call, but is applied to the table, with a warning.
func Reject[K Key, V proto.Message](e Event[K, V], err error) error {
	rej := &Rejection{Code: Hook, Key: KeyString(e.Key), Revision: e.Rev.seq, Err: secret.Scrub(err, e.New)}
	return &rejectedEvent{rej: rej, run: e.old, at: e.at, put: e.Op == OpPut}
}

// rejectedEvent is the error of Reject.
type rejectedEvent struct {
	rej *Rejection
	run oldSource
	at  int
	put bool
}

func (e *rejectedEvent) Error() string { return e.rej.Error() }

func (e *rejectedEvent) Unwrap() error { return e.rej }

// rejectionsIn returns the results of Reject that err consists of, or nil if it has any other cause.
func rejectionsIn(err error) (all []*rejectedEvent) {
	switch err := err.(type) {
	case *rejectedEvent:
		return []*rejectedEvent{err}
	case interface{ Unwrap() error }:
		return rejectionsIn(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, err := range err.Unwrap() {
			some := rejectionsIn(err)
			if some == nil {
				return nil
			}
			all = append(all, some...)
		}
	}
	return all
}

// redeliverWhole is the most events that are delivered again in one call. More are halved, so that a hook which returns at
// its first bad row does not take quadratic time over a batch with many of them.
const redeliverWhole = 64

// redelivery calls a hook that has rejected events until it has accepted all others.
type redelivery struct {
	*hookRun
	log *slog.Logger

	rejected []*Rejection // by event
	skip     []bool       // by event: not delivered again
	removals int          // rejected events that were not puts
}

func newRedelivery(h *hookRun, log *slog.Logger) *redelivery {
	return &redelivery{hookRun: h, log: log, rejected: make([]*Rejection, len(h.events)), skip: make([]bool, len(h.events))}
}

// run takes the rejections of the first call, delivers the rest, and then marks the rejected updates in the batches. On an
// error it leaves them unchanged.
func (r *redelivery) run(ctx context.Context, batches []*follower.Batch, first []*rejectedEvent) error {
	if err := r.again(ctx, 0, len(r.events), first); err != nil {
		return err
	}
	r.mark(batches)
	return nil
}

// mark records the rejections in the batches, and removes their events.
func (r *redelivery) mark(batches []*follower.Batch) {
	if r.removals > 0 {
		r.log.Warn("fold: hook rejected events that are not puts; they are applied", "table", r.t.Name, "events", r.removals)
	}
	rest := r.rejected
	for _, b := range batches {
		n := len(r.t.partOf(b).events)
		r.t.rejectEvents(b, func(i int, _ *rowEvent) *Rejection { return rest[i] })
		rest = rest[n:]
	}
}

// deliver calls the hook with the events from lo up to hi.
func (r *redelivery) deliver(ctx context.Context, lo, hi int) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := r.apply(ctx, slices.DeleteFunc(slices.Clone(r.events[lo:hi]), func(e rawEvent) bool { return r.skip[e.at] || r.omits(int(e.at)) }))
	if rejected := rejectionsIn(err); rejected != nil {
		return r.again(ctx, lo, hi, rejected)
	}
	return err
}

// again takes the rejections of a call with the events from lo up to hi, and delivers what is left of those.
func (r *redelivery) again(ctx context.Context, lo, hi int, rejected []*rejectedEvent) error {
	for _, e := range rejected {
		if e.run != r.hookRun || e.at < lo || e.at >= hi || r.taken(e) {
			return &HookError{Table: r.t.Name, First: e.rej.Revision, Last: e.rej.Revision,
				Err: fmt.Errorf("rejected an event that was not passed to this call: %w", e.rej)}
		}
	}
	for _, e := range rejected {
		if err := r.take(e); err != nil {
			return err
		}
	}
	if hi-lo > redeliverWhole {
		mid := (lo + hi) / 2
		if err := r.deliver(ctx, lo, mid); err != nil {
			return err
		}
		lo = mid
	}
	return r.deliver(ctx, lo, hi)
}

func (r *redelivery) taken(e *rejectedEvent) bool {
	return r.skip[e.at] || e.put && r.rejected[e.at] != nil
}

// take applies on_reject to the event. Of several rejections of one event the first counts.
func (r *redelivery) take(e *rejectedEvent) error {
	if r.taken(e) {
		return nil
	}
	if !e.put {
		r.skip[e.at] = true
		r.removals++
		return nil
	}
	rej := *e.rej
	rej.Table, rej.Err = r.t.Name, r.scrub(rej.Err, r.events[e.at])
	r.rejected[e.at] = &rej
	switch r.t.Schema.OnReject {
	case foldv1.OnReject_ON_REJECT_HALT:
		return &HaltError{Rejection: &rej}
	case foldv1.OnReject_ON_REJECT_DROP_ROW:
		r.events[e.at].op, r.events[e.at].value = OpDelete, nil
	default:
		r.events[e.at].op = 0 // Old ignores it
		r.skip[e.at] = true
	}
	return nil
}
