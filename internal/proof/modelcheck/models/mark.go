package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The mark model has a log that keeps the last message of each of two keys, and can lose its tail. A caller takes a mark, and
// later waits for the writes with a higher revision.

const (
	markCovers  = "if a mark holds, each message that was written after it has a higher revision"
	markAccepts = "a mark holds unless the log was rewound"
	markWrites  = 5
)

type markState struct {
	log             [markWrites + 1]struct{ key, time uint8 } // by revision
	last, clock     uint8
	revision, time  uint8 // the mark
	marked, rewound bool
}

func (s markState) encode(out []byte) []byte { return fmt.Append(out, s) }

func (s markState) next(step string) (markState, bool) {
	switch {
	case (step == "a" || step == "b") && s.clock < markWrites:
		s.last, s.clock = s.last+1, s.clock+1
		s.log[s.last].key, s.log[s.last].time = step[0], s.clock
	case step == "mark" && !s.marked:
		s.marked, s.revision, s.time, s.rewound = true, s.last, s.clock, false
	case step == "rewind" && s.last > 0:
		s.log[s.last].key, s.log[s.last].time = 0, 0
		s.last, s.rewound = s.last-1, true
	default:
		return s, false
	}
	return s, true
}

// check returns whether the mark holds, and whether the log has a later write at or before its revision.
func (s markState) check(forge func(mark, newest *protocol.Moment)) (holds, missed bool) {
	mark, newest := protocol.Moment{Revision: uint64(s.revision), UnixNano: int64(s.time)}, protocol.Moment{}
	for r := uint8(1); r <= min(s.revision, s.last); r++ {
		retained := true
		for _, later := range s.log[r+1:] {
			retained = retained && later.key != s.log[r].key
		}
		if retained {
			newest, missed = protocol.Moment{Revision: uint64(r), UnixNano: int64(s.log[r].time)}, missed || s.log[r].time > s.time
		}
	}
	forge(&mark, &newest)
	return protocol.MarkHolds(mark, newest), missed
}

func markModel(forge func(mark, newest *protocol.Moment)) modelcheck.Model[markState, string] {
	return modelcheck.Model[markState, string]{
		Name: "served/mark", Init: []markState{{}}, Next: markState.next, Encode: markState.encode,
		Actions: func(_ markState, out []string) []string { return append(out, "a", "b", "mark", "rewind") },
		Properties: []modelcheck.Property[markState]{
			modelcheck.Always(markCovers, func(s markState) bool { holds, missed := s.check(forge); return !holds || !missed }),
			modelcheck.Always(markAccepts, func(s markState) bool { holds, _ := s.check(forge); return holds || s.rewound }),
		},
	}
}

func markCase() modelcheck.Case {
	return modelcheck.CaseOf(markModel(func(_, _ *protocol.Moment) {}), modelcheck.Options{})
}

func markMutations() []modelcheck.Mutation {
	mutation := func(name string, forge func(mark, newest *protocol.Moment)) modelcheck.Mutation {
		return modelcheck.MutationOf("served/"+name, markModel(forge), modelcheck.Options{}, markCovers, 12)
	}
	return []modelcheck.Mutation{
		mutation("a mark has no time", func(mark, _ *protocol.Moment) { mark.UnixNano = 0 }),
		mutation("only the mark's own revision is read", func(mark, newest *protocol.Moment) {
			if newest.Revision != mark.Revision {
				*newest = protocol.Moment{}
			}
		}),
	}
}
