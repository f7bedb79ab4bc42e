package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The model of a named election has two candidates, one key, and clocks that run at the same rate. Each write follows a read, and
// is stored at any later time or never. The key may be lost once, after both have read who holds it.

const (
	neTick = time.Second
	neTTL  = 3 * neTick
)

type neWrite uint8

const (
	neNone neWrite = iota
	neClaim
	neBeat
	neResign
)

type neNode struct {
	seen    elect.Seen
	stale   bool // the key has changed since it was read
	silence protocol.Silence
	flying  neWrite
	// won means that its claim was stored, and leads that it has read that and its context is alive.
	won, leads bool
	// The time since its last read, and since it sent the last write that was stored.
	sinceRead, sinceRenewal time.Duration
}

type neState struct {
	key   elect.Seen
	nodes [2]neNode
	lost  bool
}

// neForge injects a bug.
type neForge struct {
	countsFromReply bool // a lease begins when its write is acknowledged
	unconditional   bool // a claim replaces any revision
	lostIsVacant    bool
	waitsForResign  bool // silence is not counted
}

const (
	neAlone    = "a leader's context has ended before another leads"
	neRecovers = "each candidate can come to lead"
	neSurvives = "a leader writes its lost key again"
)

func namedModel(f neForge) modelcheck.Model[neState, elAction] {
	return modelcheck.Model[neState, elAction]{
		Name: "named election", Init: []neState{{}},
		Actions: func(_ neState, out []elAction) []elAction {
			for i := range uint8(2) {
				out = append(out, elAction{"read", i}, elAction{"resign", i}, elAction{"store", i}, elAction{"lose write", i})
			}
			return append(out, elAction{kind: "tick"}, elAction{kind: "lose key"})
		},
		Next: func(s neState, a elAction) (neState, bool) {
			next := s.next(a, f)
			return next, next != s
		},
		Encode: neState.encode,
		Properties: []modelcheck.Property[neState]{
			modelcheck.Always(neAlone, func(s neState) bool { return !s.nodes[0].leads || !s.nodes[1].leads }),
			modelcheck.Reachable(neRecovers, func(s neState) bool { return s.nodes[1].leads }),
			modelcheck.Sometimes(neSurvives, func(s neState) bool { return s.key.Token == "" && s.nodes[0].flying == neBeat && !s.nodes[0].stale }),
		},
	}
}

func (s neState) encode(out []byte) []byte { return fmt.Append(out, s) }

func neToken(i uint8) string { return "ab"[i : i+1] }

func (s neState) next(a elAction, f neForge) neState {
	n := &s.nodes[a.i]
	switch a.kind {
	case "tick":
		s.nodes[0].tick()
		s.nodes[1].tick()
	case "read":
		if n.flying == neNone && n.leads {
			n.renew(neToken(a.i), s.key, neBeat)
		} else if n.flying == neNone {
			n.campaign(neToken(a.i), s.key, f)
		}
	case "resign":
		if n.flying == neNone && n.leads {
			n.renew(neToken(a.i), s.key, neResign)
			n.leads = false
		}
	case "store":
		if n.flying != neNone && (!n.stale || f.unconditional && n.flying == neClaim) {
			s.setKey(elect.Seen{Token: neToken(a.i), Resigned: n.flying == neResign})
			n.won, n.sinceRenewal = n.flying == neClaim, n.sinceRead
			if f.countsFromReply {
				n.sinceRenewal = -neTick // the reply takes a tick
			}
		}
		n.flying = neNone
	case "lose write":
		n.flying = neNone
	case "lose key":
		if !s.lost && s.nodes[0].seen == s.key && s.nodes[1].seen == s.key {
			s.lost = true
			s.setKey(elect.Seen{})
		}
	}
	for i := range s.nodes {
		s.nodes[i].forgetUnused()
	}
	return s
}

func (s *neState) setKey(to elect.Seen) { s.key, s.nodes[0].stale, s.nodes[1].stale = to, true, true }

// forgetUnused clears what no later step depends on, and restarts the silence after a change of the key.
func (n *neNode) forgetUnused() {
	if n.stale {
		n.silence, n.sinceRead = protocol.Silence{}, 0
	}
	if !n.won && !n.leads {
		n.sinceRenewal = 0
	}
}

func (n *neNode) tick() {
	n.sinceRead, n.sinceRenewal = min(n.sinceRead+neTick, neTTL), min(n.sinceRenewal+neTick, neTTL)
	n.leads = n.leads && n.sinceRenewal < elect.LeaseLasts(neTTL)
}

// renew is a step of a leader.
func (n *neNode) renew(token string, key elect.Seen, write neWrite) {
	n.stale, n.sinceRead, n.silence = false, 0, protocol.Silence{}
	n.leads = elect.LeaseRenews(token, key)
	if n.leads {
		n.flying = write
	}
}

// campaign is a step of a candidate.
func (n *neNode) campaign(token string, key elect.Seen, f neForge) {
	n.seen = elect.LeaseSeen(n.seen, key)
	if f.lostIsVacant {
		n.seen = key
	}
	if !f.waitsForResign {
		n.silence = protocol.CountSilence(n.silence, 0, int64(n.sinceRead), int64(neTTL))
		n.silence.For = min(n.silence.For, int64(neTTL))
	}
	seen := protocol.TermSeen{Mine: n.won && key.Token == token, Vacant: n.seen.Token == "" || n.seen.Resigned, Silence: n.silence, TTL: int64(neTTL)}
	n.stale, n.won, n.sinceRead = false, false, 0
	switch protocol.PlanTerm(seen) {
	case protocol.TermLeads:
		n.leads = n.sinceRenewal < elect.LeaseLasts(neTTL)
	case protocol.TermClaims:
		n.flying = neClaim
	}
}

func namedMutations() []modelcheck.Mutation {
	of := func(bug string, f neForge, property string) modelcheck.Mutation {
		return modelcheck.MutationOf("named election/"+bug, namedModel(f), modelcheck.Options{}, property, 16)
	}
	return []modelcheck.Mutation{
		of("a lease counts from the reply", neForge{countsFromReply: true}, neAlone),
		of("a claim is unconditional", neForge{unconditional: true}, neAlone),
		of("a lost key counts as vacant", neForge{lostIsVacant: true}, neAlone),
		of("a candidate waits for a resignation", neForge{waitsForResign: true}, neRecovers),
	}
}
