package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The forget model has a node that writes heartbeats, is cut off or dies, and another that removes expired entries from the
// roster. NATS may be down for both, or refuse the first one's writes. Time passes in seconds.

const (
	forgetConnected = "a node that is connected is not forgotten"
	forgetOnRequest = "a node without ForgetAfter is not forgotten"
	forgetOutage    = "after an outage, a node has its ForgetAfter to come back"
	forgetSlow      = "a node is forgotten only after its ForgetAfter, and after it has missed several heartbeats"
	forgetEnds      = "a dead node with ForgetAfter can always be forgotten"

	forgetHorizon = 13 // longer times count as this one
)

type forgetState struct {
	after, every             int
	down, cut, dead, refused bool
	// age is that of the entry, and up the time since the last outage. The next heartbeat is attempted in due seconds.
	age, up, due int
	missed       int // heartbeats in a row
	forgotten    bool
}

type forgetAction string

func (s forgetState) next(a forgetAction, forge func(*settle.Silence)) (forgetState, bool) {
	was := s
	seconds := func(n int) time.Duration { return time.Duration(n) * time.Second }
	switch a {
	case "a second passes":
		s.tick()
	case "NATS stops or starts":
		s.down, s.cut, s.up = !s.down, true, 0
	case "cut or reconnect":
		s.cut = !s.cut || s.down || s.dead
	case "refuse or accept writes":
		s.refused = !s.refused
	case "die":
		s.dead, s.cut = true, true
	case "sweep":
		seen := settle.Silence{ForgetAfter: seconds(s.after), Every: seconds(s.every), Age: seconds(s.age), Reachable: seconds(s.up), Answers: !s.cut}
		forge(&seen)
		s.forgotten = !s.down && settle.EntryExpired(seen)
	}
	return s, s != was && !was.forgotten
}

func (s *forgetState) tick() {
	s.age, s.due = min(s.age+1, forgetHorizon), s.due-1
	if !s.down {
		s.up = min(s.up+1, forgetHorizon)
	}
	switch {
	case s.due > 0:
	case s.cut || s.refused:
		s.due, s.missed = s.every, min(s.missed+1, 3)
	default:
		s.due, s.missed, s.age = s.every, 0, 0
	}
}

func forgetModel(forge func(*settle.Silence)) modelcheck.Model[forgetState, forgetAction] {
	onlyIf := func(name string, holds func(forgetState) bool) modelcheck.Property[forgetState] {
		return modelcheck.Always(name, func(s forgetState) bool { return !s.forgotten || holds(s) })
	}
	return modelcheck.Model[forgetState, forgetAction]{
		Name: "forget",
		// The last one is in a fleet so large that its heartbeats are further apart than its ForgetAfter.
		Init: []forgetState{{every: 1, due: 1}, {after: 5, every: 1, due: 1}, {after: 2, every: 3, due: 3}},
		Actions: func(_ forgetState, out []forgetAction) []forgetAction {
			return append(out, "a second passes", "NATS stops or starts", "cut or reconnect", "refuse or accept writes", "die", "sweep")
		},
		Next:   func(s forgetState, a forgetAction) (forgetState, bool) { return s.next(a, forge) },
		Encode: func(s forgetState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[forgetState]{
			onlyIf(forgetConnected, func(s forgetState) bool { return s.cut }),
			onlyIf(forgetOnRequest, func(s forgetState) bool { return s.after > 0 }),
			onlyIf(forgetOutage, func(s forgetState) bool { return s.up >= s.after }),
			onlyIf(forgetSlow, func(s forgetState) bool { return s.age >= s.after && s.missed == 3 }),
			modelcheck.Reachable(forgetEnds, func(s forgetState) bool { return s.forgotten || s.after == 0 }),
		},
	}
}

func forgetCase() modelcheck.Case {
	return modelcheck.CaseOf(forgetModel(func(*settle.Silence) {}), modelcheck.Options{})
}

func forgetMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(*settle.Silence)) {
		all = append(all, modelcheck.MutationOf("forget/"+name, forgetModel(forge), modelcheck.Options{}, property, 12))
	}
	add("the node is not pinged", forgetConnected, func(s *settle.Silence) { s.Answers = false })
	add("every entry expires", forgetOnRequest, func(s *settle.Silence) { s.Second = true })
	add("an outage counts as silence", forgetOutage, func(s *settle.Silence) { s.Reachable = s.Age })
	add("the fleet's size is ignored", forgetSlow, func(s *settle.Silence) { s.Every = time.Second })
	add("each heartbeat counts as a break", forgetEnds, func(s *settle.Silence) { s.Reachable = min(s.Reachable, s.Every) })
	return all
}
