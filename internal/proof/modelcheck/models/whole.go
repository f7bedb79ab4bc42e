package models

import (
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the whole-batches model a watch follows a log that keeps the last message of each of three keys. The last key is out of
// its scope. A batch has two messages, and both the watch and a read of the head may come between them. In a mirror, a
// lookahead may too.

const (
	wholeShown = "whoever sees a write of a batch sees the others, or later ones"
	wholeLater = "whoever sees a later value of a row of a batch sees its other rows, or later ones"
	wholeEnds  = "the fold can always show the log's last state"
	wholeMoves = "a batch is shown although the watch has skipped a part of it"

	wholeKeys, wholeOutside, wholeMessages = 3, 2, 5
)

// wholeMessage is a write of a key. part is its position in a batch, or 0.
type wholeMessage struct{ key, part uint8 }

type wholeState struct {
	log         [wholeMessages + 1]wholeMessage // by revision
	last        uint8
	w           protocol.Whole
	got, shown  [wholeOutside]uint8 // the revision of each key in scope
	cursor      uint8
	head        uint8 // as read, while asking
	asking      bool
	skippedPart bool
}

// wholeWorld has the mutations.
type wholeWorld struct {
	forge                            func(was protocol.Whole, w *protocol.Whole)
	headIsWhole, neverAsks, keepHeld bool
	gapHidesNothing                  bool
	// mirror and noLength, for batches that don't state theirs, are variants.
	mirror, noLength                        bool
	trustsMirror, drainedEarly, drainedEnds bool
}

func (s *wholeState) inBatch() bool { return s.log[s.last].part == 1 }

// latest returns the revision of a key's message.
func (s *wholeState) latest(key uint8) (rev uint8) {
	for rev = s.last; rev > 0 && s.log[rev].key != key; {
		rev--
	}
	return rev
}

// following returns the first message in scope after the frontier, or 0.
func (s *wholeState) following() uint8 {
	for rev := uint8(s.w.Frontier) + 1; rev <= s.last; rev++ {
		if key := s.log[rev].key; key != wholeOutside && s.latest(key) == rev {
			return rev
		}
	}
	return 0
}

// wholeAction is a step of the watch, or a write if it has no name.
type wholeAction struct {
	name string
	wholeMessage
}

func (m wholeWorld) next(was wholeState, a wholeAction) (wholeState, bool) {
	s := was
	switch {
	case a.name == "":
		room := s.last < wholeMessages && (a.part != 1 || s.last+1 < wholeMessages)
		if room && s.inBatch() == (a.part == 2) && (a.part != 2 || a.key != s.log[s.last].key) {
			s.last++
			s.log[s.last] = a.wholeMessage
		}
		return s, s != was
	case a.name == "lose the watch":
		if !m.keepHeld {
			s.got = s.shown
		}
		s.w, s.asking, s.head = protocol.StartWhole(uint64(s.cursor), uint64(s.last)), false, 0
	case a.name == "read the head" && !s.asking && settle.ShouldAsk(s.w, !m.shows(&s)) && !m.neverAsks:
		s.asking, s.head = true, s.last
	case a.name == "look ahead" && s.asking && m.headIsWhole:
		s.w, s.asking, s.head = s.w.Answered(uint64(s.head), uint64(s.head) > s.w.Frontier), false, 0
	case a.name == "look ahead" && s.asking && m.mirror && !m.trustsMirror && !s.w.Copied(uint64(s.head), 0):
		s.asking, s.head = false, 0
	case a.name == "look ahead" && s.asking && (m.mirror || !s.inBatch()):
		s.w, s.asking, s.head = s.w.Answered(uint64(s.head), s.following() != 0), false, 0
	case a.name == "deliver" && !s.asking:
		s.deliver(!m.noLength)
	case a.name == "drain" && !s.asking && (s.following() == 0 || m.drainedEarly):
		s.w.Open = s.w.Open && !m.drainedEnds
		s.w = s.w.Drained(uint64(s.last))
	}
	if m.forge != nil {
		m.forge(was.w, &s.w)
	}
	if m.shows(&s) {
		s.shown, s.cursor = s.got, uint8(s.w.Frontier)
	}
	return s, s != was
}

func (m wholeWorld) shows(s *wholeState) bool {
	return settle.Shows(s.w, s.following() != 0 && !m.gapHidesNothing)
}

func (s *wholeState) deliver(withLength bool) {
	rev := s.following()
	if rev == 0 {
		s.w = s.w.Reached(uint64(s.last))
		return
	}
	message := s.log[rev]
	s.skippedPart = s.skippedPart || message.part == 2 && s.w.Frontier+1 < uint64(rev)
	s.got[message.key], s.w = rev, s.w.Received(uint64(rev), message.part != 0, message.part == 2)
	if message.part == 1 && withLength {
		s.w = s.w.Expects(1)
	}
}

func (s wholeState) showsWholeBatches() bool {
	for _, rev := range s.shown {
		other := rev + 1
		if part := s.log[rev].part; part == 0 {
			continue
		} else if part == 2 {
			other = rev - 1
		}
		if other > s.last || s.log[other].key != wholeOutside && s.shown[s.log[other].key] < other {
			return false
		}
	}
	return true
}

// showsOverwrittenBatches also covers a batch of which the fold has received no message.
func (s wholeState) showsOverwrittenBatches() bool {
	for rev := uint8(1); rev < s.last; rev++ {
		first, second := s.log[rev], s.log[rev+1]
		if first.part == 1 && first.key != wholeOutside && second.key != wholeOutside && (s.shown[first.key] >= rev) != (s.shown[second.key] > rev) {
			return false
		}
	}
	return true
}

func (s wholeState) current() bool { return s.shown == [wholeOutside]uint8{s.latest(0), s.latest(1)} }

func (m wholeWorld) model() modelcheck.Model[wholeState, wholeAction] {
	name := "whole-batches"
	if m.mirror {
		name += "-mirror"
	} else if m.noLength {
		name += "-no-length"
	}
	return modelcheck.Model[wholeState, wholeAction]{
		Name: name, Init: []wholeState{{w: protocol.StartWhole(0, 0)}}, Next: m.next,
		Actions: func(_ wholeState, out []wholeAction) []wholeAction {
			for i := range uint8(3 * wholeKeys) {
				out = append(out, wholeAction{key: i % wholeKeys, part: i / wholeKeys})
			}
			return append(out, wholeAction{name: "deliver"}, wholeAction{name: "read the head"}, wholeAction{name: "look ahead"}, wholeAction{name: "lose the watch"},
				wholeAction{name: "drain"})
		},
		Encode: func(s wholeState, out []byte) []byte {
			for _, message := range s.log {
				out = append(out, message.key<<2|message.part)
			}
			return append(out, s.last, s.cursor, s.head, s.got[0], s.got[1], s.shown[0], s.shown[1], byte(s.w.Frontier), byte(s.w.Goal), byte(s.w.End),
				flags(s.asking, s.skippedPart, s.w.Open, s.w.Gap, s.w.Covered, s.w.Batched))
		},
		Properties: []modelcheck.Property[wholeState]{
			modelcheck.Always(wholeShown, wholeState.showsWholeBatches),
			modelcheck.Always(wholeLater, wholeState.showsOverwrittenBatches),
			modelcheck.Reachable(wholeEnds, wholeState.current),
			modelcheck.Sometimes(wholeMoves, func(s wholeState) bool { return s.skippedPart && s.current() }),
		},
	}
}

func wholeModels() (all []modelcheck.Case) {
	for _, w := range []wholeWorld{{}, {mirror: true}, {noLength: true}} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	return all
}

func wholeMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w wholeWorld, ignore ...string) {
		all = append(all, modelcheck.MutationOf("whole-batches/"+name, w.model(), modelcheck.Options{Ignore: ignore}, property, 12))
	}
	add("a batch is shown before its last message", wholeShown, wholeWorld{forge: func(_ protocol.Whole, w *protocol.Whole) { w.Open = false }})
	add("a skipped message is not waited for", wholeShown, wholeWorld{forge: func(_ protocol.Whole, w *protocol.Whole) { w.Gap = false }})
	add("a head covers later gaps too", wholeShown, wholeWorld{forge: func(was protocol.Whole, w *protocol.Whole) {
		w.Gap = w.Gap && !(was.Covered && was.Frontier < was.Goal && w.Frontier >= was.Goal)
	}})
	add("the head never lies inside a batch", wholeShown, wholeWorld{headIsWhole: true})
	// A watch that has given up on its backlog shows gaps, so only the hold protects the batch.
	add("a lost watch passes on what it holds", wholeShown, wholeWorld{keepHeld: true, gapHidesNothing: true}, wholeLater)
	add("a gap hides no batch", wholeLater, wholeWorld{gapHidesNothing: true})
	add("the log is never asked", wholeEnds, wholeWorld{neverAsks: true, noLength: true})
	add("a mirror answers before it has copied the batch", wholeShown, wholeWorld{mirror: true, trustsMirror: true})
	add("a watch counts as drained with a message to deliver", wholeShown, wholeWorld{drainedEarly: true})
	add("a drained watch has the whole batch", wholeShown, wholeWorld{drainedEnds: true})
	return all
}
