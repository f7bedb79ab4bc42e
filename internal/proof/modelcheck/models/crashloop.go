package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/fold/restart"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The crash-loop model starts a program again and again on a store with a row that ends it. The bucket has been corrected. The
// program always reads the row before the correction arrives, unless its start waits.

const crashLoopEnds = "a program that ends on a stored row comes back"

type crashLoopState struct {
	history restart.History
	// ends says where the program ends: "in a hook", "after the start" or "with Close".
	ends string
	// slow means that NATS needs the full patience, and purged that only an audit finds the correction.
	slow, purged bool
	starts       int
	well         bool
}

type crashLoopForge struct {
	history func(*restart.History)
	plan    func(*restart.Plan)
}

func (s crashLoopState) start(forge crashLoopForge) crashLoopState {
	if forge.history != nil {
		forge.history(&s.history)
	}
	plan := s.history.Plan()
	if forge.plan != nil {
		forge.plan(&plan)
	}
	s.starts++
	answered := plan.Patience >= restart.FullPatience || plan.Patience > 0 && !s.slow
	switch {
	case s.ends == "in a hook" && !(answered && plan.GuardHooks):
		s.history = s.history.Starting()
	case answered && (plan.Audit || !s.purged || s.ends == "in a hook"):
		s.well = true
	case s.ends == "with Close":
		s.history = s.history.Closing(answered)
	default:
		s.history = s.history.Running()
	}
	return s
}

func crashLoopModel(forge crashLoopForge) modelcheck.Model[crashLoopState, string] {
	type state = crashLoopState
	const mostStarts = 13
	var first []state
	for earlier := range 5 {
		for _, slow := range []bool{false, true} {
			first = append(first, state{history: restart.History{Closed: earlier}, ends: "with Close", slow: slow})
		}
		for i := range 4 {
			for _, ends := range []string{"in a hook", "after the start"} {
				first = append(first, state{history: restart.History{Died: earlier}, ends: ends, slow: i&1 != 0, purged: i&2 != 0})
			}
		}
	}
	return modelcheck.Model[state, string]{
		Name: "crash-loop", Init: first,
		Actions:    func(_ state, out []string) []string { return append(out, "start") },
		Next:       func(s state, _ string) (state, bool) { return s.start(forge), !s.well && s.starts < mostStarts },
		Encode:     func(s state, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[state]{modelcheck.Terminal(crashLoopEnds, func(s state) bool { return s.well })},
	}
}

func crashLoopMutations() (all []modelcheck.Mutation) {
	add := func(name string, forge crashLoopForge) {
		all = append(all, modelcheck.MutationOf("crash-loop/"+name, crashLoopModel(forge), modelcheck.Options{}, crashLoopEnds, 15))
	}
	add("a run that closes is not counted", crashLoopForge{history: func(h *restart.History) { h.Closed = 0 }})
	add("a death in the start is not counted", crashLoopForge{history: func(h *restart.History) { h.InStart = 0 }})
	add("no start audits", crashLoopForge{plan: func(p *restart.Plan) { p.Audit = false }})
	add("no start waits for a slow link", crashLoopForge{plan: func(p *restart.Plan) { p.Patience /= 2 }})
	return all
}
