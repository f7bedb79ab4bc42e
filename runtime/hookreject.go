package fold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"google.golang.org/protobuf/proto"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/fold/badrow"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/secret"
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

// errReplaced is the reason of the rejection of a value that the fold has gone on without.
var errReplaced = errors.New("the Apply hook failed, and the bucket has replaced or removed this value since")

// hookAttempt is the state of the attempts at one flush's hooks. It belongs to the follower's worker, and stays zero in a projection.
type hookAttempt struct {
	failures int
	log      follower.Asker
	searches map[*table]*badrow.Search // of the tables whose hook fails
	// omitFirst is badrow.Attempt.OmitFirst, until the fold is hydrated.
	omitFirst bool
}

// BeginAttempt implements follower.Retrier.
func (k *tableSink) BeginAttempt(failures int, log follower.Asker) {
	k.attempt.failures, k.attempt.log = failures, log
	k.attempt.omitFirst = k.attempt.omitFirst && !k.hydrated.Load()
}

// searching reports whether the hooks are called through a badrow.Search.
func (a *hookAttempt) searching() bool { return a.failures >= badrow.SearchAfter || a.omitFirst }

// search passes the events of r to a hook that keeps failing. It goes on without those that have been replaced, or returns an error
// that names the key.
func (k *tableSink) search(ctx context.Context, r *redelivery, batches []*follower.Batch) error {
	t, timer := r.t, &k.timers.Worker
	if k.attempt.searches == nil {
		k.attempt.searches = map[*table]*badrow.Search{}
	}
	if k.attempt.searches[t] == nil {
		k.attempt.searches[t] = new(badrow.Search)
	}
	result := k.attempt.searches[t].Run(badrow.Attempt{
		Events: t.searchEvents(batches, k.hydrated.Load()), Failures: k.attempt.failures, OmitFirst: k.attempt.omitFirst,
		Call: func(lo, hi int, omit []bool) error {
			timer.Restart()
			r.omit = omit
			return r.deliver(ctx, lo, hi)
		},
		Final: func(err error) bool { return isFatal(err) || ctx.Err() != nil },
		AskLog: func(events []badrow.Event) []bool {
			timer.Stop() // a slow server is no stuck hook
			replaced := k.attempt.log.Replaced(events)
			timer.Start(follower.CallHook)
			timer.SetTable(t.Name)
			return replaced
		},
	})
	if result.Err != nil {
		r.nameKeys(result.Err, result.Failing)
		return result.Err
	}
	if err := r.deliverLastRemovals(ctx, result.Omitted); err != nil {
		return err
	}
	delete(k.attempt.searches, t)
	r.rejectOmitted(result.Omitted)
	r.mark(batches)
	return nil
}

// searchEvents describes the table's events in the batches.
func (t *table) searchEvents(batches []*follower.Batch, live bool) (all []badrow.Event) {
	type atomicBatch struct{ messages, wholeAt int }
	for _, b := range batches {
		events := t.partOf(b).events
		from, end := len(all), len(all)+len(events)
		atomic := map[uint64]atomicBatch{} // by the revision before the first message
		for i := range b.Updates {
			if u := &b.Updates[i]; u.BatchSeq != 0 {
				id := u.Version.Seq() - uint64(u.BatchSeq)
				atomic[id] = atomicBatch{messages: atomic[id].messages + 1}
			}
		}
		all = slices.Grow(all, len(events))[:end]
		for i, e := range slices.Backward(events) {
			u := &b.Updates[e.at]
			all[from+i] = badrow.Event{
				Key: u.Key, Revision: u.Version.Seq(), UnixNano: u.UnixNano, Put: e.op == OpPut, Removes: e.op != OpPut && t.changesRow(e.op),
			}
			if u.BatchSeq == 0 {
				continue
			}
			id := u.Version.Seq() - uint64(u.BatchSeq)
			a := atomic[id]
			a.wholeAt = max(a.wholeAt, from+i+1)
			if live && a.messages < int(max(u.BatchLen, u.BatchSeq)) { // a row was overwritten, and its newer value follows in b
				a.wholeAt = end
			}
			atomic[id], all[from+i].WholeAt = a, a.wholeAt
		}
	}
	return all
}

// nameKeys adds the keys of the failing events to a hook's error.
func (r *redelivery) nameKeys(err error, failing []int) {
	e, ok := errors.AsType[*HookError](err)
	if !ok || len(failing) == 0 {
		return
	}
	keys := make([]string, len(failing))
	for j, i := range failing {
		keys[j] = r.keys[i]
	}
	e.First, e.Last, e.keys = r.events[failing[0]].seq, r.events[failing[len(failing)-1]].seq, &keys
	e.removal = len(failing) == 1 && r.events[failing[0]].op != OpPut
}

// deliverLastRemovals calls the hook with each omitted removal whose successors it has rejected. It would keep the row otherwise.
func (r *redelivery) deliverLastRemovals(ctx context.Context, omitted []bool) error {
	done := map[string]bool{} // the keys of which the hook has a later change
	for i, e := range slices.Backward(r.events) {
		if done[r.keys[i]] || !r.t.changesRow(e.op) || omitted[i] && e.op == OpPut {
			continue
		}
		done[r.keys[i]] = true
		if !omitted[i] {
			continue
		}
		r.omit[i] = false
		if err := r.deliver(ctx, i, i+1); err != nil {
			r.nameKeys(err, []int{i})
			return err
		}
	}
	return nil
}

// rejectOmitted rejects the puts that the hook did not get, so that no reader sees them. Other events are applied to the table.
func (r *redelivery) rejectOmitted(omitted []bool) {
	n := 0
	for i := range r.events {
		if !omitted[i] {
			continue
		}
		n++
		if e := &r.events[i]; e.op == OpPut {
			r.rejected[i] = &Rejection{Code: Hook, Table: r.t.Name, Key: r.keys[i], Revision: e.seq, Err: errReplaced}
		}
	}
	if n > 0 {
		r.log.Info("fold: going on without updates that the bucket has replaced", "table", r.t.Name, "updates", n, "first_key", r.keys[slices.Index(omitted, true)])
	}
}
