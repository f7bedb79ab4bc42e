package models

import (
	"slices"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The shared-batch model has three callers of one process, each of which withdraws a coin if there is one. Another writer
// deposits or withdraws. Their rounds are those of internal/fold/projection: a batch misses, is refused, loses its
// reply or arrives late, and a caller stops waiting. The projection model covers the rows; here they only lag.

const sbCallers = 3

type sbResult uint8

const (
	sbIdle sbResult = iota
	sbWaits
	sbAppended
	sbDeclined
	sbFailed // nothing was appended
	sbUnknown
)

type sbCaller struct {
	result          sbResult
	member, records bool // of the round
	confirmed       bool
	inStream        uint8
	sawEmpty        bool // the account was empty at a moment of the call
}

type sbState struct {
	coins, tail      int8 // of the stream
	rowCoins, cursor int8
	others, faults   uint8
	callers          [sbCallers]sbCaller

	open, inDoubt, inFlight, landed bool // of the round
	at                              int8
}

type sbAction struct {
	verb string
	n    int
}

type sbForge struct {
	noEffects bool
	final     func(confirmed, afterRecords bool) bool
	maySend   func(left, inDoubt bool) bool
}

// Properties of a shared batch.
const (
	sbCovered  = "the account is never overdrawn"
	sbTruthful = "each caller learns whether its own record is in the stream"
	sbJustly   = "a caller is declined only if the account was empty during its call"
	sbReturns  = "every caller can return"
	sbShares   = "two callers share an append"
)

func sbModel(forge sbForge) modelcheck.Model[sbState, sbAction] {
	all := func(s sbState, ok func(sbCaller) bool) bool {
		return !slices.ContainsFunc(s.callers[:], func(c sbCaller) bool { return !ok(c) })
	}
	return modelcheck.Model[sbState, sbAction]{
		Name: "sharedbatch", Init: []sbState{{coins: 1, rowCoins: 1, others: 2, faults: 2}}, Next: forge.next, Encode: sbEncode,
		Actions: func(_ sbState, out []sbAction) []sbAction {
			for n := range sbCallers {
				out = append(out, sbAction{"call", n}, sbAction{"!leave", n})
			}
			for _, verb := range []string{"deposit", "withdraw", "catch up", "decide", "confirm", "send", "arrive", "!lose reply", "!refuse"} {
				out = append(out, sbAction{verb: verb})
			}
			return out
		},
		Properties: []modelcheck.Property[sbState]{
			modelcheck.Always(sbCovered, func(s sbState) bool { return s.coins >= 0 }),
			modelcheck.Always(sbTruthful, func(s sbState) bool {
				return all(s, func(c sbCaller) bool {
					return c.inStream <= 1 && (c.result == sbWaits || c.result == sbUnknown || (c.result == sbAppended) == (c.inStream == 1))
				})
			}),
			modelcheck.Always(sbJustly, func(s sbState) bool {
				return all(s, func(c sbCaller) bool { return c.result != sbDeclined || c.sawEmpty })
			}),
			modelcheck.Reachable(sbReturns, func(s sbState) bool { return all(s, func(c sbCaller) bool { return c.result > sbWaits }) }),
			modelcheck.Sometimes(sbShares, func(s sbState) bool { return s.landed && s.callers[0].records && s.callers[1].records }),
		},
	}
}

func sbEncode(s sbState, out []byte) []byte {
	out = append(out, byte(s.coins), byte(s.tail), byte(s.rowCoins), byte(s.cursor), s.others, s.faults, byte(s.at), flags(s.open, s.inDoubt, s.inFlight, s.landed))
	for _, c := range s.callers {
		out = append(out, byte(c.result), c.inStream, flags(c.member, c.records, c.confirmed, c.sawEmpty))
	}
	return out
}

func (w sbForge) next(s sbState, a sbAction) (sbState, bool) {
	if a.verb[0] == '!' {
		if s.faults == 0 {
			return s, false
		}
		s.faults--
	}
	c, writes := &s.callers[a.n], slices.ContainsFunc(s.callers[:], func(c sbCaller) bool { return c.records })
	switch v := a.verb; {
	case v == "call" && c.result == sbIdle && (a.n == 0 || s.callers[a.n-1].result != sbIdle):
		c.result = sbWaits
	case v == "!leave" && c.result == sbWaits:
		c.result = sbFailed
		if c.records && s.inDoubt {
			c.result = sbUnknown
		}
	case v == "deposit" && s.others > 0:
		s.coins, s.tail, s.others = s.coins+1, s.tail+1, s.others-1
	case v == "withdraw" && s.others > 0 && s.coins > 0:
		s.coins, s.tail, s.others = s.coins-1, s.tail+1, s.others-1
	case v == "catch up" && s.cursor < s.tail:
		s.rowCoins, s.cursor = s.coins, s.tail
	case v == "decide" && !s.open:
		w.decide(&s)
	case v == "confirm" && s.open && !writes:
		s.rowCoins, s.cursor = s.coins, s.tail
		s.end(func(c *sbCaller) { c.confirmed = true })
	case v == "arrive" && s.inFlight:
		s.land()
	case writes && (v == "send" || v == "!lose reply" || v == "!refuse" && !s.inDoubt):
		w.send(&s, v)
	default:
		return s, false
	}
	for i := range s.callers {
		c := &s.callers[i]
		c.sawEmpty = c.sawEmpty || c.result == sbWaits && s.coins == 0
	}
	return s, true
}

func (w sbForge) decide(s *sbState) {
	coins, afterRecords, final := s.rowCoins, false, protocol.DeclineIsFinal
	if w.final != nil {
		final = w.final
	}
	for i := range s.callers {
		switch c := &s.callers[i]; {
		case c.result != sbWaits:
		case coins > 0:
			c.member, c.records, afterRecords = true, true, true
			if !w.noEffects {
				coins--
			}
		case final(c.confirmed, afterRecords):
			c.result = sbDeclined
		default:
			c.member = true
		}
		if s.callers[i].member {
			s.open, s.at = true, s.cursor
		}
	}
}

func (w sbForge) send(s *sbState, verb string) {
	maySend := protocol.MaySendBatch
	if w.maySend != nil {
		maySend = w.maySend
	}
	left := slices.ContainsFunc(s.callers[:], func(c sbCaller) bool { return c.records && c.result != sbWaits })
	switch {
	case !maySend(left, s.inDoubt), verb == "!refuse":
		s.end(func(*sbCaller) {})
	case verb == "!lose reply":
		s.inDoubt, s.inFlight = true, true
	default:
		s.land()
		landed := s.landed
		s.rowCoins, s.cursor = s.coins, s.tail
		s.end(func(c *sbCaller) {
			if landed && c.records {
				c.result = sbAppended
			} else if landed {
				c.result, c.sawEmpty = sbDeclined, c.sawEmpty || s.coins == 0
			}
		})
	}
}

// land appends the batch if the tail is where it was decided.
func (s *sbState) land() {
	s.inFlight = false
	if s.tail != s.at {
		return
	}
	s.landed = true
	for i := range s.callers {
		if c := &s.callers[i]; c.records {
			s.coins, s.tail, c.inStream = s.coins-1, s.tail+1, c.inStream+1
		}
	}
}

// end ends the round, and calls f with each member that still waits.
func (s *sbState) end(f func(*sbCaller)) {
	for i := range s.callers {
		c := &s.callers[i]
		if c.member && c.result == sbWaits {
			f(c)
		}
		c.member, c.records = false, false
	}
	s.open, s.inDoubt, s.inFlight, s.landed, s.at = false, false, false, false, 0
}

func sharedBatchMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge sbForge) {
		all = append(all, modelcheck.MutationOf("sharedbatch/"+name, sbModel(forge), modelcheck.Options{}, property, 16))
	}
	add("a decision does not see those before it", sbCovered, sbForge{noEffects: true})
	add("a decline on stale rows returns at once", sbJustly, sbForge{final: func(_, after bool) bool { return protocol.DeclineIsFinal(true, after) }})
	add("a decline on records that may fail returns at once", sbJustly, sbForge{final: func(confirmed, _ bool) bool { return protocol.DeclineIsFinal(confirmed, false) }})
	add("the records of a caller that has left are sent", sbTruthful, sbForge{maySend: func(_, inDoubt bool) bool { return protocol.MaySendBatch(false, inDoubt) }})
	add("a batch in doubt is given up when a caller leaves", sbTruthful, sbForge{maySend: func(left, _ bool) bool { return protocol.MaySendBatch(left, false) }})
	return all
}
