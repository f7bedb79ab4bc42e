package models

import (
	"errors"
	"fmt"
	"math/bits"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// The world of the doubts models answers the effects of a machine. Commits take no time. A delivery or an artifact can leave
// a wrong row, which an audit corrects if it begins later and is not canceled.

const doubtRevisions, doubtFaults = 4, 3

var errDoubtFault = errors.New("a fault")

type doubtState struct {
	m *machine.M
	doubtFacts
}

// doubtFacts is the state outside the machine.
type doubtFacts struct {
	head   uint64
	faults int
	// wrong has a bit for each revision that left a wrong row. corrects has those that the running audit corrects.
	wrong, corrects uint8

	stored      machine.Raised
	storedAudit kv.PendingAudit

	// The effects that are not answered yet.
	opening, receiving, repairing, auditing, auditArmed bool
	cleanChecks, failedChecks                           uint16 // a bit for each Gap.Number
}

type doubtAction string

// doubtActions begins with the doubtFairActions that go on once faults have stopped.
var doubtActions = []doubtAction{
	"the watch opens", "the audit is due", "the audit succeeds", "an artifact is restored",
	"the oldest check ends",
	"a delivery raises a needless doubt", "a delivery leaves a wrong row", "the audit fails", "the watch is lost", "the cursor expires", "restart",
}

const doubtFairActions = 5

func (w doubtWorld) start(facts doubtFacts) doubtState {
	cfg := machine.Config{HasStore: true, CanRepair: true, AuditsUnproven: true, MaxUpdates: 1, MaxBytes: 1, BulkUpdates: 9, MaxFailures: 1}
	cfg.Sweeps = true
	m, effects := machine.New(cfg, kv.CursorAt(facts.head), facts.storedAudit)
	s := doubtState{m, doubtFacts{head: facts.head, faults: facts.faults, wrong: facts.wrong, stored: facts.stored, storedAudit: facts.storedAudit}}
	w.carryOut(&s, effects)
	w.step(&s, machine.Resumed{Doubts: s.stored})
	return s
}

func (w doubtWorld) step(s *doubtState, in machine.Input) {
	if w.forge != nil {
		in = w.forge(in)
	}
	w.carryOut(s, s.m.Step(in, nil))
}

func (w doubtWorld) carryOut(s *doubtState, effects []machine.Effect) {
	var answers []machine.Input
	for _, e := range effects {
		switch e := e.(type) {
		case machine.OpenWatch:
			s.opening = true
		case machine.Receive:
			s.receiving = true
		case machine.RunHooks:
			answers = append(answers, machine.HooksDone{})
		case machine.ApplyStore:
			s.store(e.Flush)
			answers = append(answers, machine.StoreDone{})
		case machine.Repair:
			s.repairing, s.corrects = true, 0
		case machine.Audit:
			s.auditing, s.corrects = true, s.wrong
			if w.marks {
				s.corrects &= 2<<e.MarkUpTo - 1
			}
		case machine.Arm:
			if e.Timer == machine.TimerAudit {
				s.auditArmed = true
			} else {
				answers = append(answers, machine.TimerFired{Timer: e.Timer})
			}
		case machine.CheckGap:
			s.check(e.Gap)
		case machine.GapsCleared:
			s.check(e.Next)
		}
	}
	for _, in := range answers {
		w.step(s, in)
	}
}

// store keeps what the next start gets.
func (s *doubtState) store(flush machine.Flush) {
	d := s.m.Doubts()
	s.stored, s.storedAudit = machine.Raised{UnmarkedTo: d.UnmarkedTo}, flush.PendingAudit
	s.stored.Mirrored = d.Mirrored
	if settled := d.LimitSettled(s.head); settled < s.head {
		s.stored.Gap = machine.Gap{First: settled + 1, Settled: settled}
	}
}

// check reads the log at once. Its result arrives later.
func (s *doubtState) check(gap machine.Gap) {
	switch {
	case gap.First == 0:
	case s.wrong>>gap.First == 0:
		s.cleanChecks |= 1 << gap.Number
	default:
		s.failedChecks |= 1 << gap.Number
	}
}

// endCheck returns the result of the oldest check.
func (s *doubtState) endCheck() machine.Input {
	number := bits.TrailingZeros16(s.cleanChecks | s.failedChecks)
	if s.failedChecks&(1<<number) != 0 {
		s.failedChecks &^= 1 << number
		return machine.RetentionRead{Audit: true}
	}
	s.cleanChecks &^= 1 << number
	return machine.GapChecked{Number: uint64(number)}
}

// lastWrong returns the highest revision that left a wrong row. There must be one.
func (s *doubtState) lastWrong() uint64 { return uint64(bits.Len8(s.wrong) - 1) }

// firstWrong returns the lowest such revision.
func (s *doubtState) firstWrong() uint64 { return uint64(bits.TrailingZeros8(s.wrong)) }

// input applies an action to the facts and returns what the machine learns of it, or nil if the action is not possible.
func (w doubtWorld) input(s *doubtState, a doubtAction) machine.Input {
	grows := s.receiving && s.head < doubtRevisions
	switch {
	case a == "the watch opens" && s.opening:
		s.opening, s.corrects = false, 0
		return machine.Opened{Head: s.head, Evicts: true}
	case a == "the audit is due" && s.auditArmed:
		s.auditArmed = false
		return machine.TimerFired{Timer: machine.TimerAudit}
	case a == "the audit succeeds" && s.auditing:
		s.auditing, s.wrong, s.corrects = false, s.wrong&^s.corrects, 0
		return machine.Audited{Unproven: true}
	case a == "the audit fails" && s.auditing:
		s.auditing, s.corrects, s.faults = false, 0, s.faults+1
		return machine.Audited{Err: errDoubtFault}
	case a == "the oldest check ends" && s.cleanChecks|s.failedChecks != 0:
		return s.endCheck()
	case a == "an artifact is restored" && s.repairing:
		s.repairing, s.head, s.wrong = false, s.head+1, 1<<1
		in := w.restored(s.head)
		in.Cursor = kv.CursorAt(s.head)
		return in
	case a == "a delivery leaves a wrong row" && grows && w.delivered != nil:
		s.wrong |= 1 << (s.head + 1)
		fallthrough
	case a == "a delivery raises a needless doubt" && grows && w.delivered != nil:
		s.receiving, s.head = false, s.head+1
		in := w.delivered(s.head)
		in.Batch.Updates, in.Batch.High = 1, kv.Revision(s.head)
		return in
	case a == "the watch is lost" && s.receiving:
		s.receiving, s.faults = false, s.faults+1
		return machine.WatchEnded{End: machine.EndTransient, Err: errDoubtFault}
	case a == "the cursor expires" && grows:
		s.receiving, s.faults = false, s.faults+1
		return machine.WatchEnded{End: machine.EndExpired, Err: errDoubtFault}
	}
	return nil
}

func (w doubtWorld) next(s doubtState, a doubtAction) (doubtState, bool) {
	if a == "restart" {
		s.faults++
		return w.start(s.doubtFacts), s.faults <= doubtFaults
	}
	in := w.input(&s, a)
	if in == nil || s.faults > doubtFaults {
		return s, false
	}
	s.m = s.m.Clone()
	w.step(&s, in)
	return s, true
}

func encodeDoubts(s doubtState, out []byte) []byte {
	return fmt.Append(s.m.AppendState(out), s.doubtFacts)
}
