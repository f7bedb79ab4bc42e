package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The permit model has a log that is written, re-created and rewound, an operator who issues a permit at any time, and a
// fold that never manages to remove it. The adoption itself is covered in incarnation.go.

type permitState struct {
	protocol.PermitSeen
	// Since the permit was issued:
	recreated, advanced bool
	grown               int // writes minus lost writes
	adopted             bool
}

type permitAction string

const (
	permitSeenLog = "only the log that the operator saw is adopted, and no shorter one"
	permitOnce    = "a fold that has advanced past its permit does not use it"
	permitWorks   = "a permit works until the fold advances, also after an interrupted adoption"
)

func permitModel(forge func(*protocol.PermitSeen)) modelcheck.Model[permitState, permitAction] {
	applies := func(s permitState) bool {
		issued := s.To.Log != 0
		forge(&s.PermitSeen)
		return issued && protocol.PermitApplies(s.PermitSeen)
	}
	start := protocol.Position{Log: 1, Revision: 1}
	return modelcheck.Model[permitState, permitAction]{
		Name: "permit", Init: []permitState{{Fold: start, Log: start}},
		Actions: func(_ permitState, out []permitAction) []permitAction {
			return append(out, "write", "rewind", "re-create", "follow", "permit", "adopt")
		},
		Next:   func(s permitState, a permitAction) (permitState, bool) { return s.next(a, applies(s)) },
		Encode: func(s permitState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[permitState]{
			modelcheck.Always(permitSeenLog, func(s permitState) bool { return !applies(s) || !s.recreated && s.grown >= 0 }),
			// After adopting a rewound log, the fold passes its old position again. Removing the permit covers that.
			modelcheck.Always(permitOnce, func(s permitState) bool { return !applies(s) || !s.advanced || s.adopted && s.Fold == s.From }),
			modelcheck.Always(permitWorks, func(s permitState) bool {
				return applies(s) || s.To.Log == 0 || s.recreated || s.advanced || s.grown < 0
			}),
		},
	}
}

func (s permitState) next(a permitAction, applies bool) (permitState, bool) {
	const bound = 3
	switch a {
	case "write":
		s.Log.Revision, s.grown = s.Log.Revision+1, s.grown+1
	case "rewind":
		if s.Log.Revision == 0 {
			return s, false
		}
		s.Log.Revision, s.grown = s.Log.Revision-1, s.grown-1
	case "re-create":
		s.Log, s.recreated, s.grown = protocol.Position{Log: s.Log.Log + 1}, true, 0
	case "follow":
		s.Fold.Revision, s.advanced = s.Fold.Revision+1, true
		return s, s.Fold.Log == s.Log.Log && s.Fold.Revision <= s.Log.Revision
	case "permit":
		s = permitState{From: s.Fold, To: s.Log, Fold: s.Fold, Log: s.Log}
	case "adopt":
		s.Fold, s.adopted, s.advanced = protocol.Position{Log: s.Log.Log}, true, false
		return s, applies
	}
	return s, s.Log.Log <= bound && s.Log.Revision <= bound
}

func permitModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(permitModel(func(*protocol.PermitSeen) {}), modelcheck.Options{})}
}

func permitMutations() (all []modelcheck.Mutation) {
	type seen = protocol.PermitSeen
	add := func(name, property string, forge func(*seen)) {
		all = append(all, modelcheck.MutationOf("permit/"+name, permitModel(forge), modelcheck.Options{}, property, 10))
	}
	add("the log's creation is not compared", permitSeenLog, func(s *seen) { s.Log.Log = s.To.Log })
	add("the log's end is not compared", permitSeenLog, func(s *seen) { s.To.Revision = 0 })
	add("the fold's position is not compared", permitOnce, func(s *seen) { s.From = s.Fold })
	add("an interrupted adoption is not recognized", permitWorks, func(s *seen) {
		if s.Fold != s.From {
			s.Fold.Log = -1
		}
	})
	return all
}
