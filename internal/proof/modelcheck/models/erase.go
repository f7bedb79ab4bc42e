package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The erasure model has one key of a table with a secret. The bucket keeps its last message, and a node receives that when it
// likes. It may first receive a write of another key, whose batch then has the gap. A set of values has a bit for each revision.

const erWrites = 5

type erState struct {
	last, cursor uint8
	op           kv.Op // of the last message
	gapPassed    uint8 // 1 if an earlier batch had the gap
	// purged are the values before a purge, files those on the node's disk, and due those that the next pass erases.
	purged, files, due uint8
}

// erVerb is a kv.Op to write, or one of these.
type erVerb uint8

const (
	erDeliver = erVerb(kv.OpPurge) + 1 + iota
	erDeliverOther
	erPass
)

const (
	erDue  = "a node that has caught up has no purged value that is not due"
	erWell = "the purged values leave the files"
)

func erModel(mayHaveMissed func(protocol.Arrival) bool) modelcheck.Model[erState, erVerb] {
	return modelcheck.Model[erState, erVerb]{
		Name: "undo/erase", Init: []erState{{}},
		Next: func(s erState, v erVerb) (erState, bool) { return s.next(v, mayHaveMissed) },
		Encode: func(s erState, out []byte) []byte {
			return append(out, s.last, s.cursor, byte(s.op), s.gapPassed, s.purged, s.files, s.due)
		},
		Actions: func(_ erState, out []erVerb) []erVerb {
			for v := erVerb(kv.OpPut); v <= erPass; v++ {
				out = append(out, v)
			}
			return out
		},
		Properties: []modelcheck.Property[erState]{
			modelcheck.Always(erDue, func(s erState) bool { return s.cursor < s.last || s.files&s.purged&^s.due == 0 }),
			modelcheck.Reachable(erWell, func(s erState) bool { return s.files&s.purged == 0 }),
		},
	}
}

func (s erState) next(v erVerb, mayHaveMissed func(protocol.Arrival) bool) (erState, bool) {
	gap := s.cursor+1 < s.last && s.gapPassed == 0
	switch {
	case v < erDeliver && s.last < erWrites:
		s.last, s.op = s.last+1, kv.Op(v)
		if s.op == kv.OpPurge {
			s.purged = 1<<s.last - 1
		}
	case v == erDeliverOther && gap:
		s.gapPassed = 1
	case v == erDeliver && s.cursor < s.last:
		arrival := protocol.Arrival{Skip: protocol.Skip{Open: gap}, CaughtUpBefore: s.gapPassed == 0}
		if _, erases := erase.Decide(erase.Table{Redacted: true}, s.op, kv.ReasonUser, mayHaveMissed(arrival)); erases {
			s.due = s.files
		}
		if s.op == kv.OpPut {
			s.files |= 1 << s.last
		}
		s.cursor, s.gapPassed = s.last, 0
	case v == erPass && s.due != 0:
		s.files, s.due = s.files&^s.due, 0
	default:
		return s, false
	}
	return s, true
}

func eraseCase() modelcheck.Case {
	return modelcheck.CaseOf(erModel(erase.MayHaveMissed), modelcheck.Options{})
}

func eraseMutations() (all []modelcheck.Mutation) {
	add := func(name string, mayHaveMissed func(protocol.Arrival) bool) {
		all = append(all, modelcheck.MutationOf("undo/erase/"+name, erModel(mayHaveMissed), modelcheck.Options{}, erDue, 20))
	}
	add("only a marker erases", func(protocol.Arrival) bool { return false })
	add("only the batch with the gap erases", func(a protocol.Arrival) bool { return a.Skip.Open })
	return all
}
