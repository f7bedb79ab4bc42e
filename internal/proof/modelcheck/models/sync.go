package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the sync model one caller of Sync shares rounds with others, on a replicated log whose old leader still answers reads.
// The log may be re-created or rewound while the fold's watch seems open. A rewound log does not grow before that watch ends.

const (
	syncFresh = "after Sync the fold has every write that was acknowledged before the call"
	syncEnds  = "Sync can always return"
)

type syncState struct {
	last, oldLast, cursor      uint8
	deposed, atOld             bool
	recreated, rewound, faulty bool // the first two until the fold has adopted the log
	watching                   bool

	// The round: 0 none, 1 begun, 2 its proof was tried, 3 answered.
	stage, proof, head, cursorThen uint8
	sameWatch, sameLog, early      bool // early: it began before the call

	called, returned bool
	need             uint8
	needsNewLog      bool
}

// syncWorld has the mutations.
type syncWorld struct {
	seen    func(*protocol.SyncSeen)
	noProof bool
}

func (s *syncState) logStep(act string) {
	switch {
	case act == "write" && s.last < 3 && !s.rewound:
		s.last++
	case act == "depose" && !s.faulty:
		s.deposed, s.faulty, s.oldLast = true, true, s.last
	case act == "move" && s.deposed:
		s.atOld = !s.atOld
	case act == "re-create" && !s.faulty:
		s.recreated, s.faulty, s.last, s.need = true, true, 0, 0
	case act == "rewind" && !s.faulty && s.cursor > 1:
		s.rewound, s.faulty, s.last, s.need = true, true, s.cursor-1, 0
	case act == "deliver" && s.watching && !s.recreated && !s.rewound && s.cursor < s.last:
		s.cursor++
	case act == "lose the watch":
		s.watching, s.sameWatch = false, false
	case act == "open a watch" && !s.watching:
		if s.recreated || s.rewound {
			s.cursor, s.recreated, s.rewound, s.needsNewLog = 0, false, false, false
		}
		s.watching = true
	}
}

func (w syncWorld) next(was syncState, act string) (syncState, bool) {
	s := was
	switch {
	case s.returned:
	case act == "call" && !s.called:
		s.called, s.early, s.need, s.needsNewLog = true, s.stage != 0, s.last, s.recreated || s.rewound
	case act == "begin a round" && (s.stage == 0 || s.stage == 3 && !s.called):
		s.stage, s.proof, s.cursorThen, s.sameWatch, s.early = 1, 0, s.cursor, s.watching, false
	case act == "store a proof" && s.stage == 1:
		s.stage = 2
		if !s.atOld {
			s.last = max(s.last, 1) // it is the last message, whichever revision that has
			s.proof = s.last
		}
	case act == "read the head" && s.stage == 2:
		s.head, s.sameLog = s.last, !s.recreated
		if s.atOld {
			s.head = s.oldLast
		}
		s.stage = 1
		if protocol.HeadIsConfirmed(!w.noProof, uint64(s.proof), uint64(s.head)) {
			s.stage = 3
		}
	case act == "decide" && s.called && s.stage == 3:
		w.decide(&s)
	default:
		s.logStep(act)
	}
	return s, s != was
}

func (w syncWorld) decide(s *syncState) {
	seen := protocol.SyncSeen{
		Round: 1, Head: uint64(s.head), SameLog: s.sameLog, CursorThen: uint64(s.cursorThen), Cursor: uint64(s.cursor), SameWatch: s.sameWatch,
	}
	if s.early {
		seen.Begun = 1
	}
	if w.seen != nil {
		w.seen(&seen)
	}
	switch protocol.NextSyncStep(seen) {
	case protocol.SyncAgain:
		s.stage = 0
	case protocol.SyncDone:
		s.returned = true
	}
}

func (w syncWorld) model() modelcheck.Model[syncState, string] {
	return modelcheck.Model[syncState, string]{
		Name: "sync", Init: []syncState{{watching: true}}, Next: w.next,
		Actions: func(_ syncState, out []string) []string {
			return append(out, "write", "depose", "move", "re-create", "rewind", "deliver", "lose the watch", "open a watch",
				"call", "begin a round", "store a proof", "read the head", "decide")
		},
		Encode: func(s syncState, out []byte) []byte {
			return append(out, s.last, s.oldLast, s.cursor, s.stage, s.proof, s.head, s.cursorThen, s.need,
				flags(s.deposed, s.atOld, s.recreated, s.rewound, s.faulty, s.watching),
				flags(s.sameWatch, s.sameLog, s.early, s.called, s.returned, s.needsNewLog))
		},
		Properties: []modelcheck.Property[syncState]{
			modelcheck.Always(syncFresh, func(s syncState) bool { return !s.returned || s.cursor >= s.need && !s.needsNewLog }),
			modelcheck.Reachable(syncEnds, func(s syncState) bool { return s.returned }),
		},
	}
}

func syncModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(syncWorld{}.model(), modelcheck.Options{})}
}

func syncMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w syncWorld) {
		all = append(all, modelcheck.MutationOf("sync/"+name, w.model(), modelcheck.Options{}, property, 16))
	}
	add("a leader's answer is proof", syncFresh, syncWorld{noProof: true})
	add("a caller shares a round that has begun", syncFresh, syncWorld{seen: func(s *protocol.SyncSeen) { s.Begun = 0 }})
	add("the head of a re-created log counts", syncFresh, syncWorld{seen: func(s *protocol.SyncSeen) { s.SameLog = true }})
	add("a head below the cursor counts", syncFresh, syncWorld{seen: func(s *protocol.SyncSeen) { s.CursorThen = 0 }})
	add("a head outlasts its watch", syncEnds, syncWorld{seen: func(s *protocol.SyncSeen) { s.SameWatch = true }})
	return all
}
