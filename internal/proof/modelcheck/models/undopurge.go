package models

import (
	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The purge model has one key, whose value is its revision. A node follows its writes, perhaps not to the end. Then the key or the
// whole stream is purged. The node removes the row by the marker, by an audit, or by a repair if its cursor has expired. At last
// the key is reverted to any revision before the purge.

const upWrites = 3

type upPhase uint8

const (
	upFollows upPhase = iota
	upPurged
	upRemoved
	upReverted
)

type upState struct {
	phase        upPhase
	last, cursor uint8 // before the purge
	marker       bool
	from         uint8 // where the journal begins
	to, row      uint8 // the revert's point, and the value that it leaves
}

type upVerb uint8

const (
	upPut upVerb = iota
	upDeliver
	upPurgeKey
	upPurgeStream
	upRemove
	upRevert // to revision 1; the verbs after it are the later revisions
)

type upForge struct {
	op      kv.Op // of the removal, unless it is 0
	loading bool
	gap     func(*journal.Gap)
}

const (
	upTrue   = "a revert that succeeds after a purge leaves the key as it was"
	upSecret = "no value returns after its key's purge marker"
	upWell   = "the node's row can be written back after a purge of the stream"
)

func upModel(w upForge) modelcheck.Model[upState, upVerb] {
	return modelcheck.Model[upState, upVerb]{
		Name: "undo/purge", Init: []upState{{last: 1, cursor: 1, from: 1}}, Next: w.next,
		Encode: func(s upState, out []byte) []byte {
			marker := byte(0)
			if s.marker {
				marker = 1
			}
			return append(out, byte(s.phase), s.last, s.cursor, marker, s.from, s.to, s.row)
		},
		Actions: func(_ upState, out []upVerb) []upVerb {
			for v := range upRevert + upWrites {
				out = append(out, v)
			}
			return out
		},
		Properties: []modelcheck.Property[upState]{
			modelcheck.Always(upTrue, func(s upState) bool { return s.row == s.to }),
			modelcheck.Always(upSecret, func(s upState) bool { return !s.marker || s.row == 0 }),
			modelcheck.Reachable(upWell, func(s upState) bool { return s.marker || s.row != 0 }),
		},
	}
}

func (w upForge) next(s upState, v upVerb) (upState, bool) {
	follows := s.phase == upFollows
	switch {
	case v == upPut && follows && s.last < upWrites:
		s.last++
	case v == upDeliver && follows && s.cursor < s.last:
		s.cursor++
	case v == upPurgeStream && follows, v == upPurgeKey && follows && s.cursor == s.last:
		s.phase, s.marker = upPurged, v == upPurgeKey
	case v == upRemove && s.phase == upPurged:
		s.phase = upRemoved
		before, after := protocol.JournalPosition{Cursor: uint64(s.cursor)}, protocol.JournalPosition{Cursor: uint64(s.last)}
		if s.cursor < s.last && journal.StartsAgain(before, after, w.loading) {
			s.from = s.last
		}
	case v >= upRevert && s.phase == upRemoved:
		return w.revert(s, uint8(v-upRevert)+1)
	default:
		return s, false
	}
	return s, true
}

// revert returns false if the revert fails.
func (w upForge) revert(s upState, to uint8) (upState, bool) {
	point := protocol.Point{Revision: uint64(to)}
	gap := journal.Gap{From: unMoment(s.cursor), To: unMoment(s.last), Purged: true}
	if w.gap != nil {
		w.gap(&gap)
	}
	if to < s.from || to > s.last || gap.Hides(point, 0) {
		return s, false
	}
	op := kv.OpDelete
	if w.op != 0 {
		op = w.op
	} else if s.marker {
		op = kv.OpPurge
	}
	var changes []protocol.KeyChange
	for old := s.from; old <= s.cursor; old++ {
		changes = append(changes, protocol.KeyChange{At: unMoment(old + 1), OldAt: unMoment(old), Erased: old == s.cursor && journal.Erases(op)})
	}
	first, verdict := protocol.PlanRevert(changes, point, protocol.Point{})
	s.phase, s.to = upReverted, to
	if verdict == protocol.RevertWrite {
		s.row = uint8(changes[first].OldAt.Revision)
	}
	return s, verdict == protocol.RevertWrite || verdict == protocol.RevertUntouched
}

func undoPurgeMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge upForge) {
		all = append(all, modelcheck.MutationOf("undo/purge/"+name, upModel(forge), modelcheck.Options{}, property, 20))
	}
	add("an audit erases the old values", upWell, upForge{op: kv.OpPurge})
	add("a purge marker erases nothing", upSecret, upForge{op: kv.OpDelete})
	add("a repair ends the journal", upWell, upForge{loading: true})
	add("a repair leaves no gap", upTrue, upForge{gap: func(g *journal.Gap) { g.To = g.From }})
	add("the end of a gap is covered", upTrue, upForge{gap: func(g *journal.Gap) { g.Purged = false }})
	return all
}
