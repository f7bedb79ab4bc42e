package models

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The projection model runs the machine on a stream, which has no re-list, beside one Decide that withdraws a coin from an
// account. Other writers withdraw too, or append records of other rows. Commits fail, the watch is lost or repeats a record,
// the process crashes, and an append loses its reply or arrives late.

const (
	pjOwn, pjRival, pjUnrelated = "o", "r", "u" // records
	pjRecords                   = 4
)

type pjPhase uint8

const (
	pjDecides pjPhase = iota
	pjSends
	pjReadsBack
	pjAppended // Decide has returned its end
	pjDeclined // it has returned that nothing was appended
	pjUnknown  // it has returned ErrOutcomeUnknown, or crashed
)

type pjState struct {
	coins          uint8  // in the account at the start
	stream, rows   string // the rows are the records that have had an effect
	derived        string // the records of the flush in progress that apply has run for
	cursor, read   uint8
	p              process
	others, faults uint8 // that are left

	phase      pjPhase
	at, wanted uint8 // the position of the decision, and the cursor that the next one waits for
	answer     protocol.DecideAnswer
	inDoubt    bool
	inFlight   uint8 // a bit for each position with an attempt that may still arrive
}

type pjVerb string

var pjVerbs = []pjVerb{
	"start", "open", "receive", "apply", "extend", "commit", "timer", "other withdraws", "other appends", "decide", "send", "read back", "arrive",
	"!crash", "!lose watch", "!repeat record", "!fail commit", "!lose reply", "!unavailable", "!fenced",
}

type pjForge struct {
	cursorFirst, rowsFirst, anyRecord, dropsExtended, noMatch, keepsDecision bool
	doubt                                                                    func(protocol.DecideAnswer) bool
	readBack                                                                 func(exists, own *bool)
}

// Properties of a projection.
const (
	pjRowsOnce = "each record up to the cursor has had its effect once"
	pjCovered  = "the account is never overdrawn"
	pjOnce     = "a decision is appended at most once"
	pjTruthful = "Decide reports whether it has appended"
	pjFinishes = "Decide can return, and the rows can catch up"
	pjResolved = "a lost reply is resolved"
)

func pjSpent(records string) uint8 { return uint8(len(records) - strings.Count(records, pjUnrelated)) }

func pjModel(forge pjForge) modelcheck.Model[pjState, pjVerb] {
	return modelcheck.Model[pjState, pjVerb]{
		Name: "projection", Init: []pjState{{coins: 1, others: 2, faults: 2}, {coins: 2, others: 2, faults: 2}}, Next: forge.next,
		Actions: func(_ pjState, out []pjVerb) []pjVerb { return append(out, pjVerbs...) },
		Encode: func(s pjState, out []byte) []byte {
			out = append(out, s.coins, s.cursor, s.read, s.others, s.faults, byte(s.phase), s.at, s.wanted, byte(s.answer), flags(s.inDoubt), s.inFlight)
			return s.p.appendState(append(out, s.stream+"|"+s.rows+"|"+s.derived+"|"...))
		},
		Properties: []modelcheck.Property[pjState]{
			modelcheck.Always(pjRowsOnce, func(s pjState) bool { return s.rows == s.stream[:s.cursor] }),
			modelcheck.Always(pjCovered, func(s pjState) bool { return pjSpent(s.stream) <= s.coins }),
			modelcheck.Always(pjOnce, func(s pjState) bool { return strings.Count(s.stream, pjOwn) <= 1 }),
			modelcheck.Always(pjTruthful, func(s pjState) bool {
				has := strings.Contains(s.stream, pjOwn)
				return (s.phase != pjAppended || has) && (s.phase != pjDeclined || !has)
			}),
			modelcheck.Reachable(pjFinishes, func(s pjState) bool { return s.phase >= pjAppended && s.rows == s.stream }),
			modelcheck.Sometimes(pjResolved, func(s pjState) bool { return s.phase == pjAppended && s.answer == protocol.DecideMissed }),
		},
	}
}

func (w pjForge) next(s pjState, v pjVerb) (pjState, bool) {
	if v[0] == '!' {
		if s.faults == 0 {
			return s, false
		}
		s.faults--
	}
	ok := w.follow(&s, v) || w.write(&s, v)
	return s, ok && len(s.stream) <= pjRecords
}

// follow takes a step of the follower.
func (w pjForge) follow(s *pjState, v pjVerb) bool {
	p := &s.p
	switch {
	case v == "start" && !p.up():
		s.derived = ""
		p.start(machine.Config{HasStore: true, MaxUpdates: 2, MaxBytes: 1, BulkUpdates: 2, Extends: true, MaxFailures: 3}, kv.CursorAt(uint64(s.cursor)), kv.PendingAudit{})
	case v == "open" && p.has(askedOpen):
		s.read = uint8(p.opening.After.Revision())
		p.step(machine.Opened{Head: uint64(len(s.stream)), Backlog: uint64(len(s.stream) - int(s.read))})
	case p.has(askedReceive) && (v == "receive" && int(s.read) < len(s.stream) || v == "!repeat record" && s.read > 0):
		if v == "receive" {
			s.read++
		}
		p.step(machine.Received{Batch: batchOf(changeOf(0, s.read, false)).received()})
	case v == "!lose watch" && p.has(askedReceive):
		p.step(machine.WatchEnded{Err: errWatch})
	case p.has(askedHooks) && (v == "apply" || v == "extend" && p.flush.MayExtend):
		w.derive(s, v == "extend")
	case v == "commit" && p.has(askedStore):
		s.commit(true, true)
		p.step(machine.StoreDone{})
	case v == "!fail commit" && p.has(askedStore):
		p.step(machine.StoreDone{Err: errFlush})
	case v == "timer" && p.has(askedTimer(machine.TimerRetry)):
		p.step(machine.TimerFired{Timer: machine.TimerRetry})
	case v == "timer" && p.has(askedTimer(machine.TimerOpen)):
		p.step(machine.TimerFired{Timer: machine.TimerOpen})
	case v == "!crash" && p.up():
		if p.has(askedStore) {
			s.commit(w.rowsFirst, w.cursorFirst)
		}
		p.crash()
		if s.phase == pjSends || s.phase == pjReadsBack {
			s.phase = pjUnknown
		}
	default:
		return false
	}
	return true
}

func (w pjForge) derive(s *pjState, extend bool) {
	for _, c := range s.p.changes() {
		if !protocol.RecordIsNext(uint64(s.cursor)+uint64(len(s.derived)), uint64(c.rev())) && !w.anyRecord {
			s.p.step(machine.HooksDone{Err: errFlush, Fatal: true})
			return
		}
		s.derived += s.stream[c.rev()-1 : c.rev()]
	}
	if extend {
		s.p.committed(s.p.flush.Batches)
		if w.dropsExtended {
			s.derived = ""
		}
	}
	s.p.step(machine.HooksDone{Extend: extend})
}

func (s *pjState) commit(rows, cursor bool) {
	if rows {
		s.rows, s.derived = s.rows+s.derived, ""
	}
	if cursor {
		s.cursor = uint8(s.p.flush.Cursor.Revision())
	}
}

// write takes a step of a writer.
func (w pjForge) write(s *pjState, v pjVerb) bool {
	tail, sends := uint8(len(s.stream)), s.phase == pjSends
	switch {
	case v == "other withdraws" && s.others > 0 && pjSpent(s.stream) < s.coins:
		s.stream, s.others = s.stream+pjRival, s.others-1
	case v == "other appends" && s.others > 0:
		s.stream, s.others = s.stream+pjUnrelated, s.others-1
	case v == "arrive" && s.inFlight>>tail&1 == 1:
		s.stream += pjOwn
	case v == "decide" && s.phase == pjDecides && s.p.up() && s.cursor >= s.wanted:
		s.phase, s.at, s.inDoubt = pjDeclined, s.cursor, false
		if pjSpent(s.rows) < s.coins || w.keepsDecision && s.wanted > 0 {
			s.phase = pjSends
		}
	case v == "send" && sends && (s.at == tail || w.noMatch):
		s.stream += pjOwn
		w.answered(s, protocol.DecideAppended)
	case v == "send" && sends:
		w.answered(s, protocol.DecideMissed)
	case v == "!lose reply" && sends:
		s.inFlight |= 1 << s.at
		w.answered(s, protocol.DecideUnknown)
	case v == "!unavailable" && sends:
		w.answered(s, protocol.DecideUnavailable)
	case v == "!fenced" && sends:
		w.answered(s, protocol.DecideRefused)
	case v == "read back" && s.phase == pjReadsBack:
		exists, own := s.at < tail, strings.HasPrefix(s.stream[s.at:], pjOwn)
		if w.readBack != nil {
			w.readBack(&exists, &own)
		}
		s.take(protocol.AfterReadBack(s.answer, exists, own))
	default:
		return false
	}
	return true
}

func (w pjForge) answered(s *pjState, a protocol.DecideAnswer) {
	s.answer, s.inDoubt = a, s.inDoubt || a == protocol.DecideUnknown
	if w.doubt != nil {
		s.inDoubt = w.doubt(a)
	}
	s.take(protocol.AfterAppend(a, s.inDoubt))
}

func (s *pjState) take(step protocol.DecideStep) {
	switch step {
	case protocol.DecideDone:
		s.phase = pjAppended
	case protocol.DecideResend:
		s.phase = pjSends
	case protocol.DecideReadBack:
		s.phase = pjReadsBack
	case protocol.DecideCatchUp:
		s.phase, s.wanted = pjDecides, uint8(len(s.stream))
	case protocol.DecideFail:
		s.phase = pjDeclined
		if s.inDoubt {
			s.phase = pjUnknown
		}
	}
}

func projectionModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(pjModel(pjForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(flModel(flForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(sbModel(sbForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(prlModel(projection.Fitness.MayGoOn), modelcheck.Options{}),
	}
}

func projectionMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge pjForge, ignore ...string) {
		all = append(all, modelcheck.MutationOf("projection/"+name, pjModel(forge), modelcheck.Options{Ignore: ignore}, property, 16))
	}
	add("the cursor is committed before the rows", pjRowsOnce, pjForge{cursorFirst: true})
	add("the rows are committed before the cursor", pjRowsOnce, pjForge{rowsFirst: true})
	add("any record is taken for the next", pjRowsOnce, pjForge{anyRecord: true})
	add("an extended flush drops its rows", pjRowsOnce, pjForge{dropsExtended: true})
	add("the append has no match", pjCovered, pjForge{noMatch: true})
	add("a decision is sent again although its rows changed", pjCovered, pjForge{keepsDecision: true})
	add("the read-back is skipped", pjOnce, pjForge{doubt: func(protocol.DecideAnswer) bool { return false }}, pjTruthful)
	add("an earlier lost reply is forgotten", pjTruthful, pjForge{doubt: func(a protocol.DecideAnswer) bool { return a == protocol.DecideUnknown }})
	add("no record is taken for another's", pjOnce, pjForge{readBack: func(exists, _ *bool) { *exists = true }}, pjTruthful)
	add("the ID is not compared", pjTruthful, pjForge{readBack: func(_, own *bool) { *own = true }})
	return slices.Concat(all, followMutations(), sharedBatchMutations(), projectionReleaseMutations())
}
