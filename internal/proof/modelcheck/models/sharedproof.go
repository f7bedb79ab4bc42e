package models

import (
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// In the shared-proof model a caller of Sync asks twice about a replicated log, and stores no marker. Either answer may come
// from a leader that was replaced. That one's clock is ahead, and it may lag in storing what it had committed.

const (
	sharedFresh = "a shared proof covers every write that was acknowledged before the call"
	sharedWorks = "another's write proves the head"

	sharedMessages, sharedSkew = 3, 3
	oldLeader, newLeader       = 0, 1
)

type sharedState struct {
	now     uint8
	stamps  [sharedMessages + 1]uint8 // by revision
	last    uint8
	deposed bool
	// oldCommitted is the log's end when the old leader was replaced, and oldStored how much of it that one has stored.
	oldCommitted, oldStored uint8

	answers              uint8
	firstLeader, firstAt uint8
	need, head           uint8
	proven               bool
}

// sharedWorld has the mutation.
type sharedWorld struct {
	forge func(first, second *settle.Answer)
}

func (s *sharedState) clock(leader uint8) uint8 {
	if leader == oldLeader {
		return s.now + sharedSkew
	}
	return s.now
}

func sharedAnswer(leader, at, lastAt uint8) settle.Answer {
	return settle.Answer{Leader: [...]string{"old", "new"}[leader], At: int64(at), LastAt: int64(lastAt)}
}

func (w sharedWorld) ask(s *sharedState, leader uint8) {
	head := s.oldStored
	if leader == newLeader {
		head = s.last
	}
	s.answers++
	if s.answers == 1 {
		s.need, s.firstLeader, s.firstAt = s.last, leader, s.clock(leader)
		return
	}
	first, second := sharedAnswer(s.firstLeader, s.firstAt, 0), sharedAnswer(leader, s.clock(leader), s.stamps[head])
	if w.forge != nil {
		w.forge(&first, &second)
	}
	s.head, s.proven = head, settle.SharesProof(first, second)
}

func (w sharedWorld) next(was sharedState, act string) (sharedState, bool) {
	s := was
	leader := uint8(oldLeader)
	if s.deposed {
		leader = newLeader
	}
	switch {
	case s.answers == 2:
	case act == "write" && s.last < sharedMessages:
		s.now++
		s.last++
		s.stamps[s.last] = s.clock(leader)
		if !s.deposed {
			s.oldCommitted = s.last
		}
	case act == "the old leader stores a message" && s.oldStored < s.oldCommitted:
		s.oldStored++
	case act == "depose":
		s.deposed = true
	case act == "ask the old leader":
		w.ask(&s, oldLeader)
	case act == "ask the new leader" && s.deposed:
		w.ask(&s, newLeader)
	}
	return s, s != was
}

func (w sharedWorld) model() modelcheck.Model[sharedState, string] {
	return modelcheck.Model[sharedState, string]{
		Name: "sync-shared-proof", Init: []sharedState{{now: 1}}, Next: w.next,
		Actions: func(_ sharedState, out []string) []string {
			return append(out, "write", "the old leader stores a message", "depose", "ask the old leader", "ask the new leader")
		},
		Encode: func(s sharedState, out []byte) []byte {
			out = append(out, s.stamps[:]...)
			return append(out, s.now, s.last, s.oldCommitted, s.oldStored, s.answers, s.firstLeader, s.firstAt, s.need, s.head, flags(s.deposed, s.proven))
		},
		Properties: []modelcheck.Property[sharedState]{
			modelcheck.Always(sharedFresh, func(s sharedState) bool { return !s.proven || s.head >= s.need }),
			modelcheck.Sometimes(sharedWorks, func(s sharedState) bool { return s.proven }),
		},
	}
}

func sharedProofModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(sharedWorld{}.model(), modelcheck.Options{})}
}

func sharedProofMutations() (all []modelcheck.Mutation) {
	add := func(name string, forge func(first, second *settle.Answer)) {
		all = append(all, modelcheck.MutationOf("sync-shared-proof/"+name, sharedWorld{forge}.model(), modelcheck.Options{}, sharedFresh, 10))
	}
	add("the clocks of two leaders are compared", func(first, second *settle.Answer) { second.Leader = first.Leader })
	add("a message from before the first answer counts", func(first, _ *settle.Answer) { first.At = 1 })
	return all
}
