package models

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The crash-loop model starts a program again and again on a store with a row that ends it. The bucket has been corrected. The
// program starts at once, so it reads the row before the correction arrives, unless the plan makes its start wait.

const (
	crashLoopEnds    = "a program that ends on a stored row comes back within seven starts"
	killsAreOrdinary = "the first two early ends change nothing"
	killsEnd         = "a program whose supervisor allows only ordinary starts is back within two"
	correctionEnds   = "after quick deaths in a hook, a correction takes one start, or two at every twelfth"
	careNeverBars    = "a program that every careful start ends at once comes back"
)

// The places at which a program ends.
const (
	endsInLoad      = "in Load"
	endsOnLastGood  = "in Follow, on a row whose newer value it rejects"
	endsInApply     = "in Apply"
	endsInBacklog   = "in Apply, after commits that are not durable"
	endsAtOnce      = "right after the start"
	endsAfterAWhile = "after it has caught up, but before that is durable"
	endsWithClose   = "with Close"
	endsIfSlow      = "in a start that is slower than an ordinary one"
	endsIfCareful   = "at once in a careful start, which takes more memory"
)

type crashLoopState struct {
	history badrow.StartHistory
	ends    string
	// purged means that only an audit finds the correction.
	purged bool
	// slow means that a careful start is slow.
	slow bool
	// due is the start that must succeed, or 0.
	due    int
	starts int
	well   bool
	// waitedEarly means that a start has waited after fewer than three early ends.
	waitedEarly bool
}

type crashLoopForge struct {
	history func(*badrow.StartHistory)
	plan    func(*badrow.StartPlan)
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
	s.waitedEarly = s.waitedEarly || plan.CatchUp && s.history.Died+s.history.Closed < 3
	switch {
	case s.ends == endsOnLastGood && !plan.HideLastGood, s.ends == endsIfSlow && plan != badrow.StartPlan{},
		s.ends == endsIfCareful && plan.CatchUp,
		s.ends == endsInLoad && !plan.Guard, s.ends == endsInApply && !plan.Guard:
		s.history = s.history.Dying(false)
	case s.ends == endsInBacklog && !plan.Guard:
		s.history = s.history.Dying(!plan.CatchUp)
	case s.ends == endsIfSlow, s.ends == endsIfCareful, plan.CatchUp && (plan.Audit || !s.purged):
		s.well = true
	case s.ends == endsWithClose:
		s.history = s.history.Closing(plan.CatchUp)
	default:
		s.history = s.history.Dying(plan.CatchUp || s.ends == endsAfterAWhile)
	}
	s.history.CareSuspected = plan.CatchUp && (s.slow || s.ends == endsIfSlow)
	return s
}

func crashLoopModel(forge crashLoopForge) modelcheck.Model[crashLoopState, string] {
	type state = crashLoopState
	mostStarts := func(s state) int {
		if s.ends == endsIfCareful {
			return 12
		}
		return 7
	}
	var first []state
	for earlier := range 26 {
		first = append(first, state{history: badrow.StartHistory{Closed: earlier}, ends: endsWithClose})
		first = append(first, state{history: badrow.StartHistory{Died: earlier}, ends: endsIfCareful})
		for _, ends := range []string{endsInLoad, endsInApply} {
			s := state{history: badrow.StartHistory{Died: 3 + earlier}, ends: ends, due: 1}
			if s.history.Died%12 == 0 {
				s.due = 2
			}
			first = append(first, s)
		}
		for _, purged := range []bool{false, true} {
			before := badrow.StartHistory{Died: earlier}
			for _, ends := range []string{endsInLoad, endsOnLastGood, endsInApply, endsAtOnce, endsIfSlow} {
				first = append(first, state{history: before, ends: ends, purged: purged})
			}
			for _, ends := range []string{endsInLoad, endsInApply, endsInBacklog, endsAtOnce, endsAfterAWhile} {
				first = append(first, state{history: before.Dying(true), ends: ends, purged: purged})
			}
		}
	}
	for _, s := range first {
		if s.due == 0 && s.ends != endsIfCareful {
			s.slow = true
			first = append(first, s)
		}
	}
	return modelcheck.Model[state, string]{
		Name: "crash-loop", Init: first,
		Actions: func(_ state, out []string) []string { return append(out, "start") },
		Next:    func(s state, _ string) (state, bool) { return s.start(forge), !s.well && s.starts < mostStarts(s) },
		Encode:  func(s state, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Terminal(crashLoopEnds, func(s state) bool { return s.well || s.ends == endsIfCareful }),
			modelcheck.Terminal(careNeverBars, func(s state) bool { return s.well || s.ends != endsIfCareful }),
			modelcheck.Always(correctionEnds, func(s state) bool { return s.due == 0 || s.well || s.starts < s.due }),
			modelcheck.Always(killsEnd, func(s state) bool { return s.ends != endsIfSlow || s.well || s.starts < 2 }),
			modelcheck.Terminal(killsAreOrdinary, func(s state) bool { return !s.waitedEarly }),
		},
	}
}

func crashLoopMutations() (all []modelcheck.Mutation) {
	add := func(name, violates string, forge crashLoopForge) {
		others := []string{crashLoopEnds, killsAreOrdinary, killsEnd, correctionEnds, careNeverBars}
		alone := modelcheck.Options{Ignore: slices.DeleteFunc(others, func(p string) bool { return p == violates })}
		all = append(all, modelcheck.MutationOf("crash-loop/"+name, crashLoopModel(forge), alone, violates, 15))
	}
	add("a run that closes is not counted", crashLoopEnds, crashLoopForge{history: func(h *badrow.StartHistory) { h.Closed = 0 }})
	add("no start guards", crashLoopEnds, crashLoopForge{plan: func(p *badrow.StartPlan) { p.Guard = false }})
	add("a slow start is not recorded", killsEnd, crashLoopForge{history: func(h *badrow.StartHistory) {
		h.CareSuspected = false
	}})
	add("every quick start of a loop is careful", careNeverBars, crashLoopForge{history: func(h *badrow.StartHistory) {
		h.Died = min(h.Died, 3)
	}})
	add("only every third start is careful", correctionEnds, crashLoopForge{history: func(h *badrow.StartHistory) {
		h.CareSuspected = h.Died%3 != 0
	}})
	add("a run that has caught up ends the loop", crashLoopEnds, crashLoopForge{history: func(h *badrow.StartHistory) {
		if h.Followed {
			*h = badrow.StartHistory{}
		}
	}})
	add("no start hides a last good row", crashLoopEnds, crashLoopForge{plan: func(p *badrow.StartPlan) {
		p.HideLastGood = false
	}})
	add("no start audits", crashLoopEnds, crashLoopForge{plan: func(p *badrow.StartPlan) { p.Audit = false }})
	add("every start waits", killsAreOrdinary, crashLoopForge{plan: func(p *badrow.StartPlan) { p.CatchUp = true }})
	return all
}
