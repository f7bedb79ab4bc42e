package projection

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Decider appends the decisions of one projection.
type Decider struct {
	log       Log
	at        func(ctx context.Context, cursor uint64) (store.Snapshot, error)
	liveSince func() time.Time
	// turn is held by one decision at a time, in order of arrival: of several at one position only one could succeed.
	turn chan struct{}
}

// NewDecider returns a Decider. at waits until the rows have reached a cursor, and returns a snapshot. liveSince returns
// since when they have followed the stream without a break, or zero if they don't follow it now.
func NewDecider(log Log, at func(ctx context.Context, cursor uint64) (store.Snapshot, error), liveSince func() time.Time) *Decider {
	return &Decider{log: log, at: at, liveSince: liveSince, turn: make(chan struct{}, 1)}
}

// decision is the result of one call of the user's function.
type decision struct {
	reads  *readSet
	bodies [][]byte
	err    error
}

// update makes d the decision for snap, and takes ownership of that. It calls f unless its last result still holds.
func (d *decision) update(snap store.Snapshot, f func(store.Snapshot) ([][]byte, error)) {
	same := d.reads != nil && d.reads.sameIn(snap)
	if d.close(); same {
		d.reads.Snapshot = snap
		return
	}
	d.reads = &readSet{Snapshot: snap}
	d.bodies, d.err = f(d.reads)
}

func (d *decision) close() {
	if d.reads != nil {
		_ = d.reads.Close()
	}
}

// Decide appends what f returns for the rows at the stream's tail, and calls applied with the range of the new records
// before the next decision begins. See fold.Decide.
func (x *Decider) Decide(ctx context.Context, f func(store.Snapshot) ([][]byte, error), applied func(start, end uint64) error) (end uint64, err error) {
	select {
	case x.turn <- struct{}{}:
		defer func() { <-x.turn }()
	case <-ctx.Done():
		return 0, fmt.Errorf("decide: %w", context.Cause(ctx))
	}
	var d decision
	defer d.close()
	id, tail, confirmed := rand.Text(), uint64(0), false
	for {
		since := x.liveSince()
		snap, err := x.at(ctx, tail)
		if err != nil {
			return 0, fmt.Errorf("decide: %w", err)
		}
		at, appended := snap.Cursor().Revision(), false
		d.update(snap, f)
		unbroken := !since.IsZero() && since.Equal(x.liveSince())
		switch {
		case d.err == nil && len(d.bodies) > 0:
			appended, tail, err = x.send(ctx, snap, unbroken, id, d.bodies)
		case !confirmed: // no append proves that the rows were current
			confirmed = true
			err = retry(ctx, func() (err error) {
				if tail, err = x.log.Tail(ctx); err != nil || unbroken && tail >= at {
					return err
				}
				return x.checkStream(ctx, snap)
			})
		case d.err != nil:
			return 0, d.err
		default:
			return at, nil
		}
		if err != nil {
			return 0, fmt.Errorf("decide: %w", err)
		}
		if end = at + uint64(len(d.bodies)); appended {
			return end, applied(at, end)
		}
	}
}

// checkStream returns an error if the rows of snap are not from the stream as it is now. An append matches only a number,
// which a re-created or rewound stream reaches again.
func (x *Decider) checkStream(ctx context.Context, snap store.Snapshot) error {
	known, err := store.LogOf(snap)
	if err != nil || snap.Cursor().IsNone() {
		return err
	}
	if _, err = resumable(ctx, x.log, snap.Cursor().Revision(), known); errors.Is(err, kv.ErrCursorExpired) {
		return nil // the rows are only behind
	}
	return err
}

// send appends the bodies at the cursor of snap. If it returns false and no error, they are not there and never will be,
// and tail is a later position. It checks the stream before each attempt, except the first if the watch is unbroken.
func (x *Decider) send(ctx context.Context, snap store.Snapshot, unbroken bool, id string, bodies [][]byte) (appended bool, tail uint64, err error) {
	at, inDoubt := snap.Cursor().Revision(), false
	err = retry(ctx, func() (err error) {
		if !unbroken {
			if err := x.checkStream(ctx, snap); err != nil {
				return err
			}
		}
		unbroken = false
		var answer protocol.DecideAnswer
		answer, tail, err = x.log.Append(ctx, at, id, bodies)
		inDoubt = inDoubt || answer == protocol.DecideUnknown
		step := protocol.AfterAppend(answer, inDoubt)
		if step == protocol.DecideReadBack {
			exists, own := false, false
			if err := x.log.Read(ctx, at, false, func(u kv.Update) {
				found, _ := Header(u.Key, DecisionHeader)
				exists, own, tail = true, found == id, max(tail, at+1)
			}); err != nil {
				return err
			}
			step = protocol.AfterReadBack(answer, exists, own)
		}
		switch appended = step == protocol.DecideDone; {
		case appended || step == protocol.DecideCatchUp && tail > at:
			return nil
		case step == protocol.DecideFail:
			return err
		}
		return Unavailable(err)
	})
	if err != nil && inDoubt {
		err = fmt.Errorf("%w: record %d is this decision's if its header %s is %s: %w", kv.ErrOutcomeUnknown, at, DecisionHeader, id, err)
	}
	return appended, tail, err
}

// retry repeats f with a growing pause while its error is from Unavailable, until ctx is done.
func retry(ctx context.Context, f func() error) error {
	for attempt := 0; ; attempt++ {
		err := f()
		if !errors.As(err, new(unavailable)) {
			return err
		}
		select {
		case <-time.After(machine.Backoff(attempt) / 5):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}
