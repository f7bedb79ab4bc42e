package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The undo model follows internal/fold/journal. A log keeps the last message of each key, so a node that is behind skips
// revisions. The node journals each delivery before it commits it, and may crash in between, run a build without a journal, or
// drop its oldest entry. Then a revert of one key is planned, read and written, while the key is written again, the log evicts
// or purges it, or the log loses its last message and uses the revision again.

const (
	unWrites = 3 // before the revert
	unKeys   = 2 // the revert is of key 0
	unSlack  = 1 // of a revert to a time
)

// unMessage is a write. Its value is its time, which is its revision unless the log was rewound.
type unMessage struct {
	key, time uint8
	put, gone bool
}

type unEntry struct {
	used bool
	old  uint8 // the revision of the replaced value, or 0
	skip unSkip
}

type unSkip struct {
	open  bool
	after uint8
}

type unPhase uint8

const (
	unFollows unPhase = iota
	unStopped
	unPlanned
	unRead
	unDone
)

type unState struct {
	log  [unWrites + 2]unMessage // by revision
	last uint8

	// The store.
	cursor, commit, row uint8
	// The journal: its entries of key 0 by revision, where it begins, and its last record.
	entries              [unWrites + 1]unEntry
	from                 uint8
	endCursor, endCommit uint8
	skip                 unSkip

	phase              unPhase
	value, at          uint8 // what the revert writes, and the revision that it expects
	late, evict        bool  // the key was written after the plan; the log evicts
	wrong, lost        bool
	wrote, unsure, far bool // far: the value is older than the slack allows
}

type unVerb uint8

const (
	unPut unVerb = iota
	unDelete
	unPlan
	unPlanTime
	unDeliver
	unCrash
	unOldBuild
	unStart
	unTrim
	unRewind
	unRemove
	unStep
)

type unAction struct {
	verb unVerb
	n    uint8 // a key, or the revision or time to revert to
}

type unForge struct {
	arrival       func(*protocol.Arrival)
	position      func(journal, store *protocol.JournalPosition)
	covers        func(from *protocol.Moment, last *uint64)
	near          func(to *protocol.Point, slack *int64)
	sure          bool
	seen          func(*protocol.RevertSeen)
	unconditional bool
	neverAgain    bool
}

// Properties of the journal and of reverts.
const (
	unTrue    = "a revert that is neither refused nor unsure leaves the key as it was"
	unNear    = "an unsure revert is to a time, and leaves the key as it was at most the slack before"
	unUnsure  = "an unsure revert writes"
	unKeeps   = "a revert overwrites no later write"
	unWell    = "the journal covers the present again"
	unReverts = "a revert writes"
)

func unModel(w unForge) modelcheck.Model[unState, unAction] {
	return modelcheck.Model[unState, unAction]{
		Name: "undo", Init: []unState{{}, {evict: true}}, Next: w.next, Encode: unEncode,
		Actions: func(_ unState, out []unAction) []unAction {
			for n := range uint8(unKeys) {
				out = append(out, unAction{unPut, n}, unAction{unDelete, n})
			}
			for to := range uint8(unWrites + 1) {
				out = append(out, unAction{unPlan, to}, unAction{unPlanTime, to})
			}
			for v := unDeliver; v <= unStep; v++ {
				out = append(out, unAction{verb: v})
			}
			return out
		},
		Properties: []modelcheck.Property[unState]{
			modelcheck.Always(unTrue, func(s unState) bool { return !s.wrong }),
			modelcheck.Always(unNear, func(s unState) bool { return !s.far }),
			modelcheck.Sometimes(unUnsure, func(s unState) bool { return s.wrote && s.unsure }),
			modelcheck.Always(unKeeps, func(s unState) bool { return !s.lost }),
			modelcheck.Sometimes(unReverts, func(s unState) bool { return s.wrote }),
			modelcheck.Reachable(unWell, func(s unState) bool {
				return s.phase > unStopped || s.phase == unFollows && s.cursor == s.last && w.continues(&s) && s.from <= s.cursor
			}),
		},
	}
}

func unEncode(s unState, out []byte) []byte {
	bits := func(flags ...bool) (b byte) {
		for i, set := range flags {
			if set {
				b |= 1 << i
			}
		}
		return b
	}
	for _, m := range s.log {
		out = append(out, m.key, m.time, bits(m.put, m.gone))
	}
	for _, e := range s.entries {
		out = append(out, e.old, e.skip.after, bits(e.used, e.skip.open))
	}
	return append(out, s.last, s.cursor, s.commit, s.row, s.from, s.endCursor, s.endCommit, s.skip.after, byte(s.phase), s.value, s.at,
		bits(s.skip.open, s.late, s.evict, s.wrong, s.lost, s.wrote, s.unsure, s.far))
}

func unMoment(revision uint8) protocol.Moment {
	return protocol.Moment{Revision: uint64(revision), UnixNano: int64(revision)}
}

func (k unSkip) kernel() protocol.Skip { return protocol.Skip{Open: k.open, After: unMoment(k.after)} }
func unSkipOf(k protocol.Skip) unSkip  { return unSkip{k.Open, uint8(k.After.Revision)} }

// lastOf returns the revision of a key's last message up to a revision, or 0.
func (s *unState) lastOf(key, upTo uint8) uint8 {
	for r := upTo; r > 0; r-- {
		if s.log[r].key == key {
			return r
		}
	}
	return 0
}

// truth returns the revision of key 0's value at a revision, or 0.
func (s *unState) truth(at uint8) uint8 {
	if r := s.lastOf(0, at); s.log[r].put {
		return r
	}
	return 0
}

// retained returns the revision of the message that the log has for a key, or 0.
func (s *unState) retained(key uint8) uint8 {
	if r := s.lastOf(key, s.last); !s.log[r].gone {
		return r
	}
	return 0
}

// first returns the first revision after a revision that the log has, or the next to be written.
func (s *unState) first(after uint8) uint8 {
	r := after + 1
	for r <= s.last && s.retained(s.log[r].key) != r {
		r++
	}
	return r
}

func (w unForge) continues(s *unState) bool {
	journal := protocol.JournalPosition{Commit: uint64(s.endCommit), Cursor: uint64(s.endCursor)}
	store := protocol.JournalPosition{Commit: uint64(s.commit), Cursor: uint64(s.cursor)}
	if w.position != nil {
		w.position(&journal, &store)
	}
	return protocol.JournalContinues(journal, store)
}

func (w unForge) next(s unState, a unAction) (unState, bool) {
	reverting := s.phase == unPlanned || s.phase == unRead
	switch a.verb {
	case unPut, unDelete:
		if reverting && (s.late || a.n != 0) || !reverting && (s.last == unWrites || s.phase == unDone) {
			return s, false
		}
		s.last++
		s.log[s.last], s.late = unMessage{key: a.n, time: s.last, put: a.verb == unPut}, reverting
	case unRewind: // a NATS condition can't tell that after the read
		if s.phase != unPlanned || s.late {
			return s, false
		}
		s.log[s.last], s.late = unMessage{time: unWrites + 2, put: true}, true
	case unRemove: // an eviction of the oldest message, or else a purge
		r := s.retained(0)
		if s.phase != unPlanned || r == 0 || s.log[r].time != r || s.evict && s.first(0) != r {
			return s, false
		}
		s.log[r].gone = true
	case unPlan:
		return w.plan(s, a.n, protocol.Point{Revision: uint64(a.n)})
	case unPlanTime:
		return w.plan(s, a.n, protocol.Point{UnixNano: int64(a.n)})
	case unStep:
		return w.step(s)
	default:
		return w.follow(s, a.verb)
	}
	return s, true
}

// follow takes a step of the node.
func (w unForge) follow(s unState, verb unVerb) (unState, bool) {
	r := s.first(s.cursor)
	switch {
	case verb == unCrash && s.phase == unFollows: // a record that was written for the next commit is cut off again
		s.phase = unStopped
	case verb == unTrim && s.phase == unFollows && s.from < s.cursor:
		s.from++
		s.entries[s.from] = unEntry{}
	case verb == unStart && s.phase == unStopped:
		s.phase = unFollows
		if !w.continues(&s) && !w.neverAgain {
			s.entries, s.from, s.endCursor, s.endCommit, s.skip = [unWrites + 1]unEntry{}, s.cursor, s.cursor, s.commit, unSkip{open: true}
		}
	case verb == unOldBuild && s.phase == unStopped && r <= s.last:
		s.apply(r)
	case verb == unDeliver && s.phase == unFollows && r <= s.last && w.continues(&s):
		a := protocol.Arrival{Skip: unSkip{r != s.cursor+1, s.cursor}.kernel(), CaughtUp: r == s.last}
		if w.arrival != nil {
			w.arrival(&a)
		}
		during, after := s.skip.kernel().Next(a)
		s.skip = unSkipOf(after)
		if s.log[r].key == 0 {
			s.entries[r] = unEntry{true, s.row, unSkipOf(during)}
		}
		s.apply(r)
		s.commit++
		s.endCursor, s.endCommit = s.cursor, s.commit
	default:
		return s, false
	}
	return s, true
}

func (s *unState) apply(r uint8) {
	s.cursor = r
	if s.log[r].key == 0 {
		s.row = s.truth(r)
	}
}

// plan plans the revert of key 0 from a running or a stopped node.
func (w unForge) plan(s unState, to uint8, point protocol.Point) (unState, bool) {
	from, last := unMoment(s.from), uint64(s.last)
	if w.covers != nil {
		w.covers(&from, &last)
	}
	if s.phase > unStopped || to > s.last || !w.continues(&s) || !protocol.JournalCovers(from, unMoment(s.cursor), last, point) {
		return s, false
	}
	var changes []protocol.KeyChange
	for r, e := range s.entries {
		if e.used {
			changes = append(changes, protocol.KeyChange{At: unMoment(uint8(r)), OldAt: unMoment(e.old), Skip: e.skip.kernel(), OldIsCurrent: e.old == s.row})
		}
	}
	asked, slack := point, int64(unSlack)
	if w.near != nil {
		w.near(&asked, &slack)
	}
	first, verdict, unsure := protocol.PlanRevertNear(changes, asked, protocol.Point{}, slack)
	left := s.row
	switch verdict {
	case protocol.RevertWrite:
		s.phase, s.value = unPlanned, uint8(changes[first].OldAt.Revision)
		left = s.value
	case protocol.RevertUntouched, protocol.RevertSame:
		s.phase = unDone
		if s.lastOf(0, s.last) > max(s.cursor, to) { // a write after the cursor is not the revert's to undo
			return s, true
		}
	default:
		return s, false
	}
	if s.unsure = unsure && !w.sure; s.unsure {
		s.far = point.UnixNano == 0 || left != s.truth(to) && left != s.truth(to-unSlack)
	} else {
		s.wrong = left != s.truth(to)
	}
	return s, true
}

// step reads the key or writes it.
func (w unForge) step(s unState) (unState, bool) {
	r := s.retained(0)
	switch s.phase {
	case unPlanned:
		seen := protocol.RevertSeen{
			Head: unMoment(s.cursor), Row: uint64(s.row), Evicts: s.evict, First: uint64(s.first(0)),
			Last: protocol.Moment{Revision: uint64(r), UnixNano: int64(s.log[r].time)}, LastIsPut: s.log[r].put,
		}
		if w.seen != nil {
			w.seen(&seen)
		}
		s.phase, s.at = unDone, r
		if protocol.RevertMayWrite(seen) {
			s.phase = unRead
		}
	case unRead:
		s.phase, s.wrote = unDone, r == s.at || w.unconditional
		newest := s.lastOf(0, s.last)
		later := newest > s.cursor || s.log[newest].time != newest
		if r == 0 && !s.evict { // a purge that leaves the key as absent as the node has it can't be seen
			later = s.row != 0
		}
		s.lost = s.wrote && later
	default:
		return s, false
	}
	return s, true
}

func undoModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(unModel(unForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(upModel(upForge{}), modelcheck.Options{}),
		eraseCase(),
		modelcheck.CaseOf(rbModel(rbForge{}), modelcheck.Options{}),
	}
}

func undoMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge unForge, ignore ...string) {
		all = append(all, modelcheck.MutationOf("undo/"+name, unModel(forge), modelcheck.Options{Ignore: ignore}, property, 20))
	}
	type (
		seen     = protocol.RevertSeen
		position = protocol.JournalPosition
	)
	add("a skipped revision is not noticed", unTrue, unForge{arrival: func(a *protocol.Arrival) { a.Skip.Open = false }})
	add("a skip applies to one delivery", unTrue, unForge{arrival: func(a *protocol.Arrival) { a.CaughtUp = true }})
	add("the cursor of an older build is not compared", unTrue, unForge{position: func(j, s *position) { j.Cursor = s.Cursor }}, unKeeps)
	add("dropped entries still count as covered", unTrue, unForge{covers: func(from *protocol.Moment, _ *uint64) { *from = protocol.Moment{} }})
	add("a node that is behind covers the present", unTrue, unForge{covers: func(_ *protocol.Moment, last *uint64) { *last = 0 }})
	add("the slack has no limit", unNear, unForge{near: func(_ *protocol.Point, slack *int64) { *slack = 9 }})
	add("a revision has slack too", unNear, unForge{near: func(to *protocol.Point, _ *int64) { to.UnixNano += int64(to.Revision) }})
	add("a skipped value is not reported", unTrue, unForge{sure: true})
	add("the journal does not start again", unWell, unForge{neverAgain: true})
	add("the write is unconditional", unKeeps, unForge{unconditional: true})
	add("a later marker is not seen", unKeeps, unForge{seen: func(s *seen) { s.Head = protocol.Moment{Revision: 9, UnixNano: 9} }})
	add("times are not compared", unKeeps, unForge{seen: func(s *seen) { s.Last.UnixNano = 0 }})
	add("a purged row is taken for evicted", unKeeps, unForge{seen: func(s *seen) { s.Evicts = true }})
	add("evicted later writes are not seen", unKeeps, unForge{seen: func(s *seen) { s.First = 0 }})
	all = append(all, restoreBucketMutations()...)
	all = append(all, eraseMutations()...)
	return append(all, undoPurgeMutations()...)
}
