package eviction

import "github.com/typedfold/fold/runtime/kv"

// Sizes bounds the size of a log's messages while an operator changes its maximum value size. Lowering that does not
// shrink the messages that were written before, so the earlier bound holds until a cursor has passed them.
type Sizes struct {
	now uint64
	// earlier is the bound for the revisions up to until.
	earlier, until uint64
}

// Note adds the bound of a reading, which is its kv.Floor.Largest. last is that reading's last revision.
func (s *Sizes) Note(size, last uint64) {
	if size < s.now {
		s.earlier = max(s.earlier, s.now)
		s.until = max(s.until, last)
	}
	s.now = size
}

// After returns a floor with the bound for the messages after a revision.
func (s *Sizes) After(revision uint64, floor kv.Floor) kv.Floor {
	if floor == (kv.Floor{}) {
		return floor
	}

	floor.Largest = s.now
	if revision < s.until {
		floor.Largest = max(s.now, s.earlier)
	}
	return floor
}
