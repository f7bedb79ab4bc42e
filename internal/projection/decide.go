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
	log Log
	at  func(ctx context.Context, cursor uint64) (store.Snapshot, error)
	// turn is held by one decision at a time, in order of arrival: of several at one position only one could succeed.
	turn chan struct{}
}

// NewDecider returns a Decider. at waits until the rows have reached a cursor, and returns a snapshot.
func NewDecider(log Log, at func(ctx context.Context, cursor uint64) (store.Snapshot, error)) *Decider {
	return &Decider{log: log, at: at, turn: make(chan struct{}, 1)}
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
		snap, err := x.at(ctx, tail)
		if err != nil {
			return 0, fmt.Errorf("decide: %w", err)
		}
		at, appended := snap.Cursor().Revision(), false
		switch d.update(snap, f); {
		case d.err == nil && len(d.bodies) > 0:
			appended, tail, err = x.send(ctx, at, id, d.bodies)
		case !confirmed: // no append proves that the rows were current
			confirmed = true
			err = retry(ctx, func() (err error) { tail, err = x.log.Tail(ctx); return err })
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

// send appends the bodies at a position. If it returns false and no error, they are not there and never will be, and tail
// is a later position.
func (x *Decider) send(ctx context.Context, at uint64, id string, bodies [][]byte) (appended bool, tail uint64, err error) {
	inDoubt := false
	err = retry(ctx, func() (err error) {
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
