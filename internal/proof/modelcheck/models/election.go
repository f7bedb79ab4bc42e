package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The election model has two candidates and one fence, of a bucket or a stream. A candidate's clock may expire at any moment,
// which covers skew and lost heartbeats. Its reads may be stale, and its claims and writes are stored at any later time or never,
// with or without a reply. An operator may fence by hand. That a write is checked against the fence is shown in fence.go and
// append.go.
//
// A term's number is one more than that of the fence that its candidate read.

const (
	elClaims = 3 // in all; claim i has the token i+1
	elManual = elClaims + 1
)

type elClaim struct {
	by, after     uint8
	flying, wrote bool
}

type elState struct {
	fences [elClaims + 2]uint8 // the token of each fence, from 1
	fence  uint8
	claims [elClaims]elClaim
	sent   uint8
	// For each candidate: the fence that it has read, and the token with which it believes to lead.
	read, leads [2]uint8
	manual      bool
	last        uint8 // the token of the last write stored
	overtaken   bool
}

type elAction struct {
	kind string
	i    uint8
}

// elForge injects a bug.
type elForge struct {
	unconditional bool // claims are plain fences
	needsReply    bool // a candidate does not recognize its token
}

const (
	elOrder    = "no write of a term is stored after one of a later term, or of another with its number"
	elRecovers = "a term that is installed can be used by its candidate, unless it is replaced"
	elLate     = "a claim arrives after another has won"
)

func electionModel(f elForge) modelcheck.Model[elState, elAction] {
	return modelcheck.Model[elState, elAction]{
		Name: "election", Init: []elState{{}},
		Actions: func(_ elState, out []elAction) []elAction {
			for i := range uint8(2) {
				out = append(out, elAction{"read", i}, elAction{"stale read", i}, elAction{"expire", i}, elAction{"step down", i})
			}
			for i := range uint8(elClaims) {
				out = append(out, elAction{"store claim", i}, elAction{"lose claim", i}, elAction{"store write", i})
			}
			return append(out, elAction{kind: "fence by hand"})
		},
		Next: func(s elState, a elAction) (elState, bool) {
			next := s.next(a, f)
			return next, next != s
		},
		Encode: func(s elState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[elState]{
			modelcheck.Always(elOrder, func(s elState) bool { return !s.overtaken }),
			modelcheck.Reachable(elRecovers, func(s elState) bool {
				return s.fence > 0 && s.last == s.token() || s.token() == elManual || s.exhausted()
			}),
			modelcheck.Sometimes(elLate, func(s elState) bool { return s.last == 2 && s.claims[0].flying && s.claims[0].after < s.fence }),
		},
	}
}

func (s elState) token() uint8 { return s.fences[s.fence] }

// exhausted reports whether every claim that the model allows was lost.
func (s elState) exhausted() bool { return s.sent == elClaims && s.fence == 0 }

func (s elState) install(token uint8) elState {
	s.fence++
	s.fences[s.fence] = token
	return s
}

func (s elState) next(a elAction, f elForge) elState {
	switch a.kind {
	case "read":
		return s.plan(a.i, s.fence, false, f)
	case "stale read":
		return s.plan(a.i, max(s.fence, 1)-1, false, f)
	case "expire":
		return s.plan(a.i, s.read[a.i], true, f)
	case "step down":
		s.leads[a.i] = 0
	case "lose claim":
		s.claims[a.i].flying = false
	case "store claim":
		if c := &s.claims[a.i]; c.flying {
			c.flying = false
			if f.unconditional || protocol.TermInstalls(uint64(c.after), uint64(s.fence)) {
				return s.install(a.i + 1)
			}
		}
	case "store write":
		if c := s.claims[a.i]; c.wrote && s.token() == a.i+1 {
			s.overtaken = s.overtaken || s.last != 0 && s.last != a.i+1 && s.claims[s.last-1].after >= c.after
			s.last = a.i + 1
		}
	case "fence by hand":
		if !s.manual {
			s.manual = true
			return s.install(elManual)
		}
	}
	return s
}

// plan is a step of candidate i, which has read the fence.
func (s elState) plan(i, fence uint8, expired bool, f elForge) elState {
	if s.leads[i] != 0 {
		return s
	}
	s.read[i] = fence
	token := s.fences[fence]
	seen := protocol.TermSeen{Vacant: token == 0, TTL: 1}
	seen.Mine = token != 0 && token != elManual && s.claims[token-1].by == i && !s.claims[token-1].wrote && !f.needsReply
	if expired {
		seen.Silence.For = seen.TTL
	}
	switch step := protocol.PlanTerm(seen); {
	case step == protocol.TermLeads:
		s.leads[i], s.claims[token-1].wrote = token, true
	case step == protocol.TermClaims && s.sent < elClaims:
		s.claims[s.sent] = elClaim{by: i, after: fence, flying: true}
		s.sent++
	}
	return s
}

func electionModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(electionModel(elForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(namedModel(neForge{}), modelcheck.Options{}),
	}
}

func electionMutations() []modelcheck.Mutation {
	return append(namedMutations(),
		modelcheck.MutationOf("election/the winner fences unconditionally", electionModel(elForge{unconditional: true}), modelcheck.Options{}, elOrder, 10),
		modelcheck.MutationOf("election/a candidate does not recognize its token", electionModel(elForge{needsReply: true}),
			modelcheck.Options{Ignore: []string{elLate}}, elRecovers, 10),
	)
}
