package runtime

import (
	"errors"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/runtime/kv"
)

// A bucket with history delivers a bad value also after it was corrected. A table with ON_REJECT_HALT would then stop
// at it in every run. So only a value that the bucket has not replaced stops a fold.

// errHaltUndecided fails an attempt at a flush. The next attempt asks again.
var errHaltUndecided = errors.New("a value is rejected, and the bucket has not yet said whether it was replaced")

// checkHalt returns a *HaltError for the first rejection that stops the fold.
func (k *tableSink) checkHalt(batches []*follower.Batch) error {
	var rejections []*Rejection
	var updates []*kv.Update
	for _, b := range batches {
		for _, r := range parsedOf(b).rejected {
			if r.halts() {
				rejections = append(rejections, r.rej)
				updates = append(updates, &b.Updates[r.at])
			}
		}
	}

	current, err := k.firstCurrent(batches, updates)
	if current >= 0 {
		return &HaltError{Rejection: rejections[current]}
	}
	return err
}

// firstCurrent returns the position of the first of some puts of the batches that still is its key's value, or -1 if
// the bucket has replaced all of them.
func (k *tableSink) firstCurrent(batches []*follower.Batch, puts []*kv.Update) (int, error) {
	if len(puts) == 0 {
		return -1, nil
	}
	if !k.attempt.log.HasHistory() {
		return 0, nil
	}

	latest := map[string]uint64{}
	for _, b := range batches {
		for i := range b.Updates {
			if u := &b.Updates[i]; u.Op == kv.OpPut || u.Op.Removes() {
				latest[u.Key] = u.Version.Seq()
			}
		}
	}

	var positions []int
	var events []badrow.Event
	for i, u := range puts {
		put := badrow.Event{Key: u.Key, Revision: u.Version.Seq(), UnixNano: u.UnixNano, Put: true}
		if latest[u.Key] <= put.Revision && !k.replacedPuts[put] {
			positions = append(positions, i)
			events = append(events, put)
		}
	}

	var err error
	replaced, known := k.attempt.log.Ask(events)
	for i, put := range events {
		switch {
		case replaced[i] && k.replacedPuts == nil:
			k.replacedPuts = map[badrow.Event]bool{put: true}
		case replaced[i]:
			k.replacedPuts[put] = true
		case known[i]:
			return positions[i], nil
		default:
			err = errHaltUndecided
		}
	}
	return -1, err
}
