package judge

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// never is the end of a call that can take effect at any later time.
const never = time.Duration(math.MaxInt64)

// step is the input of an operation. The state of a key is its last Entry.
type step struct {
	call *Call // nil for an entry that no call explains
	// A write replaces from by to. Both are zero for a read or a conflict.
	from, to Entry
}

// apply is the model of a key. The stream has fixed the order of the writes, which keeps the search short. Porcupine
// decides whether that order, the reads and the conflicts all fit the times of the calls.
func apply(state, input, _ any) (bool, any) {
	last, s := state.(Entry), input.(step)
	switch c := s.call; {
	case s.to.Rev != 0:
		return last == s.from, s.to
	case c.Verb == Tail:
		return last.Rev == c.Rev, last
	case c.Verb.Reads():
		return last.ID == c.Saw, last
	case c.Verb == Create:
		return last.ID != "", last
	default:
		return last.Rev != c.At, last
	}
}

// operations returns the operations of each key. A call that has neither stored nor learned anything has none.
func (j *judge) operations() map[string][]porcupine.Operation {
	keys := map[string][]porcupine.Operation{}
	add := func(key string, s step, begin, end time.Duration) {
		keys[key] = append(keys[key], porcupine.Operation{Input: s, Call: int64(begin), Return: int64(end)})
	}
	for i, e := range j.Entries {
		c := j.writer[i]
		switch s := (step{c, j.previous[i], e}); {
		case e.Fence:
		case c == nil:
			add(e.Key, s, 0, never)
		case s.from.ID == c.ID: // the records of one append take effect together
			op := &keys[e.Key][len(keys[e.Key])-1]
			op.Input = step{c, op.Input.(step).from, e}
		case c.Outcome == OK && e.Rev <= c.Rev:
			add(e.Key, s, c.Begin, c.End)
		default:
			add(e.Key, s, c.Begin, never)
		}
	}
	for _, c := range j.Calls {
		// A Mutate that has run out of attempts says nothing about one moment. Another rule reports a stored conflict.
		conflict := c.Outcome == Conflict && (c.Verb == Create || c.Verb.RequiresRevision()) && len(j.stored[c]) == 0
		if conflict || c.Verb.Reads() && c.Outcome == OK {
			add(c.Key, step{call: c}, c.Begin, c.End)
		}
	}
	return keys
}

func (j *judge) checkLinearizable(deadline time.Time) {
	model := porcupine.Model{Init: func() any { return Entry{} }, Step: apply}
	keys := j.operations()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		ops, result := keys[key], porcupine.Unknown
		var info porcupine.LinearizationInfo
		if left := time.Until(deadline); left > 0 { // porcupine takes 0 for no limit
			result, info = porcupine.CheckOperationsVerbose(model, ops, left)
		}
		switch result {
		case porcupine.Illegal:
			c := obstacle(ops, info)
			j.report(NotLinearizable, "no order has a place for %v (saw %q, at %d, revision %d)", c, c.Saw, c.At, c.Rev)
		case porcupine.Unknown:
			j.report(Undecided, "key %q, with %d operations", key, len(ops))
		}
	}
}

// obstacle returns the first call to end that is missing from the longest partial linearization.
func obstacle(ops []porcupine.Operation, info porcupine.LinearizationInfo) *Call {
	var longest []int
	for _, partial := range info.PartialLinearizations()[0] {
		if len(partial) > len(longest) {
			longest = partial
		}
	}
	first, end := new(Call), int64(never)
	for i, op := range ops {
		if c := op.Input.(step).call; c != nil && op.Return <= end && !slices.Contains(longest, i) {
			first, end = c, op.Return
		}
	}
	return first
}
