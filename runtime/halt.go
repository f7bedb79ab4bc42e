package fold

import (
	"github.com/typedfold/fold/internal/fold/badrow"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/runtime/kv"
)

// A bucket with history delivers a bad value also after it was corrected. A table with ON_REJECT_HALT would then stop
// at it in every run. So only a value that the bucket has not replaced stops a fold.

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

	for i, replaced := range k.areReplaced(batches, updates) {
		if !replaced {
			return &HaltError{Rejection: rejections[i]}
		}
		rejections[i].Err = errReplaced
	}
	return nil
}

// areReplaced reports for some puts of the batches whether a bucket with history has a later value or delete of the
// key.
func (k *tableSink) areReplaced(batches []*follower.Batch, puts []*kv.Update) []bool {
	replaced := make([]bool, len(puts))
	if len(puts) == 0 || !k.attempt.log.HasHistory() {
		return replaced
	}

	latest := map[string]uint64{}
	for _, b := range batches {
		for i := range b.Updates {
			if u := &b.Updates[i]; u.Op == kv.OpPut || u.Op.Removes() {
				latest[u.Key] = u.Version.Seq()
			}
		}
	}

	var open []int
	var events []badrow.Event
	for i, u := range puts {
		if replaced[i] = latest[u.Key] > u.Version.Seq(); !replaced[i] {
			open = append(open, i)
			put := badrow.Event{Key: u.Key, Revision: u.Version.Seq(), UnixNano: u.UnixNano, Put: true}
			events = append(events, put)
		}
	}

	for j, isReplaced := range k.attempt.log.Replaced(events) {
		replaced[open[j]] = isReplaced
	}
	return replaced
}
