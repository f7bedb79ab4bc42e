package fold

import (
	"context"
	"errors"
	"slices"

	"github.com/typedfold/fold/internal/fold/badrow"
	"github.com/typedfold/fold/internal/fold/follower"
)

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
