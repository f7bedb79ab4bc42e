package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the old-leader model a fold opens watches on a replicated log whose old leader is partitioned but still replies. The
// fold's connection can move between the two sides, which fails an open in progress.

const (
	leaderCalm  = "a fold stops only if the log has lost writes"
	leaderFresh = "while the lease holds, no watch opens on an old leader's answer"
	leaderStops = "a fold stops on a log that has lost writes"
)

type leaderState struct {
	last, oldLast, cursor uint8
	// paused: the old leader's process was suspended, so its contact with the followers looks recent.
	cut, paused, atOld, rewound bool
	suspects, quorum            bool // of the open that is under way
	stopped, openedOnOld        bool
}

// leaderWorld has the mutations.
type leaderWorld struct {
	confirmation func(*protocol.Confirmation)
	noLease      bool
}

func (w leaderWorld) next(was leaderState, act string) (leaderState, bool) {
	s := was
	switch {
	case s.stopped:
	case act == "write" && s.last < 3:
		s.last++
	case act == "deliver" && !s.atOld && !s.suspects:
		s.cursor = max(s.cursor, s.last)
	case act == "rewind" && s.last > 0 && !s.rewound:
		s.last, s.rewound = s.last-1, true
	case (act == "cut" || act == "pause") && !s.cut:
		s.cut, s.paused, s.oldLast = true, act == "pause", s.last
	case act == "move" && s.cut:
		s.atOld, s.suspects, s.quorum = !s.atOld, false, false
	case act == "heal":
		s.cut, s.paused, s.atOld, s.oldLast = false, false, false, 0
	case act == "create a consumer" && s.suspects && !s.atOld:
		s.quorum = true
	case act == "check":
		w.check(&s)
	}
	return s, s != was
}

func (w leaderWorld) check(s *leaderState) {
	last, silence := s.last, int64(0)
	if s.atOld {
		last = s.oldLast
		if !s.paused && !w.noLease {
			silence = protocol.LeaderLease + 1
		}
	}
	if !protocol.LeaderInContact(true, []int64{silence, silence}) {
		return
	}
	answer := protocol.LogIsSame(protocol.LogSeen{Cursor: uint64(s.cursor), Last: uint64(last)})
	c := protocol.Confirmation{Quorum: s.quorum, Again: answer}
	if w.confirmation != nil {
		w.confirmation(&c)
	}
	s.stopped, s.suspects, s.quorum = protocol.ChangeConfirmed(c), answer.Changed(), false
	s.openedOnOld = !answer.Changed() && s.atOld && !s.paused
}

func (w leaderWorld) model() modelcheck.Model[leaderState, string] {
	return modelcheck.Model[leaderState, string]{
		Name: "old-leader", Init: []leaderState{{}}, Next: w.next,
		Actions: func(_ leaderState, out []string) []string {
			return append(out, "write", "deliver", "rewind", "cut", "pause", "move", "heal", "create a consumer", "check")
		},
		Encode: func(s leaderState, out []byte) []byte {
			return append(out, s.last, s.oldLast, s.cursor, flags(s.cut, s.paused, s.atOld, s.rewound), flags(s.suspects, s.quorum, s.stopped, s.openedOnOld))
		},
		Properties: []modelcheck.Property[leaderState]{
			modelcheck.Always(leaderCalm, func(s leaderState) bool { return !s.stopped || s.rewound }),
			modelcheck.Always(leaderFresh, func(s leaderState) bool { return !s.openedOnOld }),
			modelcheck.Sometimes(leaderStops, func(s leaderState) bool { return s.stopped }),
		},
	}
}

func leaderModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(leaderWorld{}.model(), modelcheck.Options{})}
}

func leaderMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w leaderWorld) {
		all = append(all, modelcheck.MutationOf("old-leader/"+name, w.model(), modelcheck.Options{}, property, 12))
	}
	add("one answer is proof", leaderCalm, leaderWorld{confirmation: func(c *protocol.Confirmation) { c.Quorum = true }})
	add("the log is not read again after the quorum", leaderCalm, leaderWorld{confirmation: func(c *protocol.Confirmation) { c.Again = protocol.LogRewound }})
	add("nothing is ever confirmed", leaderStops, leaderWorld{confirmation: func(c *protocol.Confirmation) { c.Quorum = false }})
	add("the leader's contact with its followers is not checked", leaderFresh, leaderWorld{noLease: true})
	return all
}
