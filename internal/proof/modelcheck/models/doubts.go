package models

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
)

// There is one doubts model for each kind in machine.Doubts.

const (
	doubtUnmarked = "a row that was deleted unseen is in doubt until it is marked"
	doubtMirrored = "mirrored rows are in doubt until an audit has seen them"
	doubtSettled  = "the settled revision stays below a missed delete"
	doubtsEnd     = "once faults stop, every row is corrected and every doubt is cleared"
)

type doubtWorld struct {
	name string
	// delivered and restored return the inputs that take the fold to a revision and raise the doubt. delivered may be nil.
	delivered func(revision uint64) machine.Received
	restored  func(revision uint64) machine.Repaired
	marks     bool // an audit corrects rows only up to its MarkUpTo

	// property is the name of doubted, which must be true while a row is wrong.
	property string
	doubted  func(doubtState) bool

	forge func(machine.Input) machine.Input // may be nil
}

var unmarkedDoubts = doubtWorld{
	name: "doubts-unmarked",
	delivered: func(revision uint64) machine.Received {
		return machine.Received{Batch: machine.Batch{AuditReasons: kv.AuditListing}, Doubts: machine.Raised{UnmarkedTo: revision}}
	},
	restored: func(revision uint64) machine.Repaired {
		return machine.Repaired{Marked: true, Doubts: machine.Raised{UnmarkedTo: revision}}
	},
	marks:    true,
	property: doubtUnmarked,
	doubted:  func(s doubtState) bool { return s.lastWrong() <= s.m.Doubts().UnmarkedTo },
}

var mirroredDoubts = doubtWorld{
	name:     "doubts-mirrored",
	restored: func(uint64) machine.Repaired { return machine.Repaired{Doubts: machine.Raised{Mirrored: true}} },
	property: doubtMirrored,
	doubted:  func(s doubtState) bool { return s.m.Doubts().Mirrored },
}

var gapDoubts = doubtWorld{
	name: "doubts-gaps",
	delivered: func(revision uint64) machine.Received {
		return machine.Received{Doubts: machine.Raised{Gap: machine.Gap{First: revision, Settled: revision - 1}}}
	},
	restored: func(revision uint64) machine.Repaired {
		return machine.Repaired{Doubts: machine.Raised{Gap: machine.Gap{First: 1, Settled: revision - 1}}, WholeLog: machine.Gap{First: 1}}
	},
	property: doubtSettled,
	doubted:  func(s doubtState) bool { return s.m.Doubts().LimitSettled(s.head) < s.firstWrong() },
}

func (w doubtWorld) model() modelcheck.Model[doubtState, doubtAction] {
	return modelcheck.Model[doubtState, doubtAction]{
		Name:      w.name,
		Init:      []doubtState{w.start(doubtFacts{head: 1})},
		Actions:   func(_ doubtState, out []doubtAction) []doubtAction { return append(out, doubtActions...) },
		Next:      w.next,
		Encode:    encodeDoubts,
		Fair:      func(a doubtAction) bool { return slices.Contains(doubtActions[:doubtFairActions], a) },
		ShowState: func(s doubtState) string { return fmt.Sprintf("%+v %+v", s.doubtFacts, s.m.Doubts()) },
		Properties: []modelcheck.Property[doubtState]{
			modelcheck.Always(w.property, func(s doubtState) bool { return s.wrong == 0 || w.doubted(s) }),
			modelcheck.FairEventually(doubtsEnd, func(s doubtState) bool {
				d := s.m.Doubts()
				return s.wrong == 0 && d.UnmarkedTo == 0 && !d.Mirrored && d.LimitSettled(s.head) == s.head
			}),
		},
	}
}

func doubtModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(unmarkedDoubts.model(), modelcheck.Options{}),
		modelcheck.CaseOf(mirroredDoubts.model(), modelcheck.Options{}),
		modelcheck.CaseOf(gapDoubts.model(), modelcheck.Options{}),
	}
}

// doubtMutation returns a mutation that changes every input of type I.
func doubtMutation[I machine.Input](w doubtWorld, name, property string, change func(*I)) modelcheck.Mutation {
	w.forge = func(in machine.Input) machine.Input {
		forged, ok := in.(I)
		if !ok {
			return in
		}
		change(&forged)
		return forged
	}
	return modelcheck.MutationOf(w.name+"/"+name, w.model(), modelcheck.Options{}, property, 12)
}

func doubtMutations() []modelcheck.Mutation {
	succeed := func(in *machine.Audited) { in.Err = nil }
	forget := func(in *machine.Resumed) { in.Doubts = machine.Raised{} }
	return []modelcheck.Mutation{
		doubtMutation(unmarkedDoubts, "a failed audit counts", doubtUnmarked, succeed),
		doubtMutation(unmarkedDoubts, "a restart forgets", doubtUnmarked, forget),
		doubtMutation(unmarkedDoubts, "a loss asks for no audit", doubtsEnd, func(in *machine.Received) { in.Batch.AuditReasons = 0 }),
		doubtMutation(mirroredDoubts, "a failed audit counts", doubtMirrored, succeed),
		doubtMutation(mirroredDoubts, "the log's limits are ignored", doubtMirrored, func(in *machine.Opened) { in.Evicts = false }),
		doubtMutation(gapDoubts, "a restart forgets", doubtSettled, forget),
		doubtMutation(gapDoubts, "a check clears a later gap", doubtSettled, func(in *machine.GapChecked) { in.Number++ }),
		doubtMutation(gapDoubts, "a repair drops the gaps", doubtSettled, func(in *machine.Repaired) { in.WholeLog = machine.Gap{} }),
		doubtMutation(gapDoubts, "evidence asks for no audit", doubtsEnd, func(in *machine.RetentionRead) { in.Audit = false }),
	}
}
