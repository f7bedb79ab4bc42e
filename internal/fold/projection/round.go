package projection

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// decideFor is how long the first decision of a round waits for later ones to be made.
const decideFor = 50 * time.Millisecond

// round makes decisions on one snapshot, and appends them as one batch.
type round struct {
	*Decider
	*batch
	snap     *sharedSnapshot
	history  context.Context
	unbroken bool // the watch has been open since before the snapshot
	cancel   context.CancelFunc

	// The runner holds Decider.mu to change these.
	members  []*call // nil until the decisions are made
	inDoubt  bool    // an attempt is in flight, or got no answer
	appended bool
	failure  error // of the last attempt
}

// runRound runs a round for own alone, or for the queue if that is nil.
func (x *Decider) runRound(ctx context.Context, own *call) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &round{Decider: x, cancel: cancel}
	r.locked(func() { x.round = r; r.cancelIfDeserted() })
	defer r.locked(func() { x.round = nil })
	since := x.LiveSince()
	snap, err := x.Snapshot(ctx)
	calls := r.take(own)
	if err == nil {
		r.snap, r.history = &sharedSnapshot{snap, 1}, x.History()
		defer r.snap.release()
		r.batch, err = newBatch(rand.Text(), r.snap, len(calls) > 1)
	}
	switch {
	case err != nil && (own != nil || ctx.Err() == nil):
		r.fail(calls, err)
	case err == nil && r.decide(ctx, calls, own != nil):
		r.unbroken = !since.IsZero() && since.Equal(x.LiveSince())
		if len(r.bodies) > 0 {
			r.append(ctx)
		} else {
			r.confirm(ctx)
		}
	}
}

func (r *round) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// take returns the calls that may share the round. Those that are about to time out come last. Otherwise an overloaded
// projection would decide only for callers that leave before their batch is sent.
func (r *round) take(own *call) (calls []*call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var fresh, overdue []*call
	now := time.Now()
	for _, c := range r.queue {
		if own == nil && !c.deadline.IsZero() && c.deadline.Sub(now) < c.deadline.Sub(c.began)/4 {
			overdue = append(overdue, c)
		} else {
			fresh = append(fresh, c)
		}
	}
	for _, c := range append(fresh, overdue...) {
		if len(calls) > 0 && (own != nil || c.alone || calls[0].alone || len(calls) == sharedRecords) {
			break
		}
		if !c.gone {
			c.taken, calls = true, append(calls, c)
		}
	}
	return calls
}

// decide makes the decisions in order, until one must wait for the next round. It reports whether any needs the server.
func (r *round) decide(ctx context.Context, calls []*call, own bool) bool {
	var members []*call
	var places []Result
	var late <-chan time.Time
	for _, c := range calls {
		if r.full || !c.update(r.views[0], own, late) {
			break
		}
		start := r.at + uint64(len(r.bodies))
		joined, err := r.add(ctx, r.Decider, c)
		if !joined || !own && ctx.Err() != nil {
			break
		}
		place := Result{Start: start, End: r.at + uint64(len(r.bodies))}
		if err != nil {
			place = Result{Err: err}
		}
		if place.Start == place.End && protocol.DeclineIsFinal(c.confirmed, len(r.bodies) > 0) {
			r.finish(c, place)
			continue
		}
		members, places = append(members, c), append(places, place)
		if late == nil && len(calls) > 1 {
			late = time.After(c.patience())
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, c := range members {
		c.place = places[i]
	}
	r.members = members
	r.cancelIfDeserted()
	return len(members) > 0 && (own || ctx.Err() == nil)
}

// patience returns how long a decision waits for later ones to be made.
func (c *call) patience() time.Duration {
	if c.deadline.IsZero() {
		return decideFor
	}
	return min(decideFor, time.Until(c.deadline)/2)
}

// hasRecords reports whether a member of the round has records in its batch.
func (c *call) hasRecords() bool { return c.place.End > c.place.Start }

// cancelIfDeserted ends the round if nobody waits for it. The caller holds mu.
func (r *round) cancelIfDeserted() {
	calls := r.members
	if calls == nil {
		calls = r.queue
	}
	if !slices.ContainsFunc(calls, func(c *call) bool { return !c.gone }) {
		r.cancel()
	}
}

// left returns the result of a call whose caller has just left. The caller holds mu.
func (r *round) left(c *call, why error) Result {
	r.cancelIfDeserted()
	if r.failure != nil {
		why = fmt.Errorf("%w: %w", why, r.failure)
	}
	switch {
	case !slices.Contains(r.members, c) || !c.hasRecords():
	case r.appended:
		return Result{Start: c.place.Start, End: c.place.End, Err: why}
	case r.inDoubt:
		return failed(r.unknown(c, why))
	}
	return failed(bucket.NotWritten(why))
}

func (r *round) unknown(c *call, why error) error {
	return fmt.Errorf("%w: record %d is this decision's if record %d has the header %s with %s: %w",
		kv.ErrOutcomeUnknown, c.place.Start, r.at, DecisionHeader, r.id, why)
}

func (r *round) fail(calls []*call, err error) {
	for _, c := range calls {
		c.await(nil) // f may still be reading its snapshot
		r.finish(c, failed(err))
	}
}

// wait waits until the rows have reached a cursor of the stream that the snapshot is from.
func (r *round) wait(ctx context.Context, cursor uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.history, cancel)()
	err := r.Wait(ctx, cursor)
	return cmp.Or(context.Cause(r.history), err)
}

// confirm catches up with the tail, for decisions without records: no append proves that their rows were current.
func (r *round) confirm(ctx context.Context) {
	var tail uint64
	err := retry(ctx, func() (err error) {
		if tail, err = r.Log.Tail(ctx); err != nil || r.unbroken && tail >= r.at {
			return err
		}
		return r.checkStream(ctx)
	})
	if err == nil {
		err = r.wait(ctx, tail)
	}
	if err != nil {
		r.fail(r.members, err)
		return
	}
	for _, c := range r.members {
		c.confirmed = true
	}
}

// append appends the batch, and finishes the calls that need no further round.
func (r *round) append(ctx context.Context) {
	tail, err := r.send(ctx)
	writers := slices.DeleteFunc(slices.Clone(r.members), func(c *call) bool { return !c.hasRecords() })
	switch {
	case r.appended:
		err := r.wait(ctx, r.at+uint64(len(r.bodies)))
		for _, c := range r.members {
			result := c.place
			if c.hasRecords() {
				result.Err = err
			}
			r.finish(c, result)
		}
	case errors.Is(err, errWithdrawn):
	case err == nil:
		if err := r.wait(ctx, tail); err != nil {
			r.fail(r.members, err)
		}
	case r.inDoubt:
		for _, c := range writers {
			r.finish(c, failed(r.unknown(c, err)))
		}
	case len(writers) == 1 || logChanged(err):
		r.fail(writers, err)
		fallthrough
	default: // the reason may be the size of the batch, or of one decision
		for _, c := range r.members {
			c.alone = true
		}
	}
}

// checkStream returns an error if the rows of the snapshot are not from the stream as it is now. An append matches only a
// number, which a re-created or rewound stream reaches again.
func (r *round) checkStream(ctx context.Context) error {
	known, err := layout.Log(r.snap)
	if err != nil || r.at == 0 {
		return err
	}
	if _, err = resumable(ctx, r.Log, r.at, known); errors.Is(err, kv.ErrCursorExpired) {
		return nil // the rows are only behind
	}
	return err
}

var errWithdrawn = errors.New("the batch must not be appended: a caller has left, or it was tried too long ago")

// beginAttempt reports whether the batch may be sent, and if so notes that it is in flight. A batch that an outage has held
// up is decided again if it can be, since apply may do something else by now.
func (r *round) beginAttempt() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := slices.ContainsFunc(r.members, func(c *call) bool { return c.gone && c.hasRecords() })
	old := r.failure != nil && time.Since(time.Unix(0, r.times[0])) > soonOffset
	r.inDoubt = protocol.MaySendBatch(left || old, r.inDoubt)
	return r.inDoubt
}

// send appends the batch. If it returns no error and r.appended is false, the records are not there and never will be, and
// tail is a later position. It checks the stream before each attempt, except the first if the watch is unbroken.
func (r *round) send(ctx context.Context) (tail uint64, err error) {
	err = retry(ctx, func() (err error) {
		if !r.unbroken {
			err = r.checkStream(ctx)
		}
		r.unbroken = false
		if err == nil {
			tail, err = r.attempt(ctx)
		}
		r.locked(func() { r.failure = err })
		return err
	})
	return tail, err
}

// attempt sends the batch once, and reads the stream back if the outcome is in doubt.
func (r *round) attempt(ctx context.Context) (tail uint64, _ error) {
	inDoubt := r.inDoubt
	if !r.beginAttempt() {
		return 0, errWithdrawn
	}
	answer, tail, err := r.Log.Append(ctx, r.at, r.id, r.bodies)
	inDoubt = inDoubt || answer == protocol.DecideUnknown
	step := protocol.AfterAppend(answer, inDoubt)
	if step == protocol.DecideReadBack {
		exists, own := false, false
		if err := r.Log.Read(ctx, r.at, false, func(u kv.Update) {
			found, _ := Header(u.Key, DecisionHeader)
			exists, own, tail = true, found == r.id, max(tail, r.at+1)
		}); err != nil {
			return 0, err
		}
		step = protocol.AfterReadBack(answer, exists, own)
	}
	settled := step == protocol.DecideDone || step == protocol.DecideCatchUp && tail > r.at
	r.locked(func() { r.appended, r.inDoubt = step == protocol.DecideDone, inDoubt && !settled })
	switch {
	case settled:
		return tail, nil
	case step == protocol.DecideFail:
		return 0, err
	}
	return 0, Unavailable(err)
}

// retry repeats f with a growing pause while its error is from Unavailable, until ctx is done.
func retry(ctx context.Context, f func() error) error {
	for attempt := 0; ; attempt++ {
		err := f()
		if !errors.As(err, new(unavailable)) {
			return err
		}
		if backoff.Sleep(ctx, backoff.Double(10*time.Millisecond, attempt, time.Second)) != nil {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}
