package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/fold/derive"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The derived model writes one key, and starts programs whose functions fail on any set of its values. A value is one bit,
// and 0 is none.

const (
	derivedUsable = "a served row has a derived value, and no hook has rejected it"
	derivedWell   = "the newest value is served once the function succeeds on it"
	derivedKept   = "the last good value is served once the function succeeds on it"
	derivedDrops  = "a table that drops rows serves no earlier value"

	derivedRefused uint8 = 4 // the value that the Apply hook rejects
)

type derivedState struct {
	key                      derive.Key
	newest, served, withheld uint8
	failing                  uint8 // the values on which the function fails
	lastServed               uint8 // since the row was removed; only the properties read it
}

type derivedAction struct {
	kind   string
	values uint8
}

func (s derivedState) usable(value uint8) bool {
	return value != 0 && value&(s.failing|derivedRefused) == 0
}

func (s derivedState) write(value uint8) derivedState {
	s.newest, s.key.Rejected, s.key.ByFunction = value, value != 0 && !s.usable(value), value&s.failing != 0
	if !s.key.Rejected {
		s.served, s.withheld, s.lastServed = value, 0, value
	} else if s.key.DropsRow {
		s.served, s.withheld, s.lastServed = 0, 0, 0
	}
	return s
}

func (s derivedState) start(failing uint8, forge func(*derive.Key, derivedState)) derivedState {
	s.failing = failing
	if s.newest == 0 {
		return s
	}
	known, lastGood := s.key, s.served|s.withheld
	known.HasLastGood = known.Rejected && lastGood != 0
	forge(&known, s)
	s.served, s.withheld = 0, 0
	switch derive.Decide(known, func() bool { return s.newest&failing == 0 }, func() bool { return lastGood&failing == 0 }) {
	case derive.ServeNewest:
		s.served, s.lastServed, s.key.Rejected, s.key.ByFunction = s.newest, s.newest, false, false
	case derive.WithholdNewest:
		s.withheld, s.key.Rejected, s.key.ByFunction = s.newest, true, true
	case derive.ServeLastGood:
		s.served = lastGood
	case derive.WithholdLastGood:
		s.withheld = lastGood
	}
	return s
}

func derivedModel(forge func(*derive.Key, derivedState)) modelcheck.Model[derivedState, derivedAction] {
	type state = derivedState
	actions := []derivedAction{{"write", 0}, {"write", 1}, {"write", 2}, {"write", derivedRefused}}
	for failing := range derivedRefused {
		actions = append(actions, derivedAction{"start", failing}, derivedAction{"start with DROP_ROW", failing})
	}
	return modelcheck.Model[state, derivedAction]{
		Name: "derived", Init: []state{{}},
		Actions: func(_ state, out []derivedAction) []derivedAction { return append(out, actions...) },
		Next: func(s state, a derivedAction) (state, bool) {
			if a.kind == "write" {
				return s.write(a.values), true
			}
			s.key.DropsRow = a.kind != "start"
			return s.start(a.values, forge), true
		},
		Encode: func(s state, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Always(derivedUsable, func(s state) bool { return s.served == 0 || s.usable(s.served) }),
			modelcheck.Always(derivedWell, func(s state) bool { return !s.usable(s.newest) || s.served == s.newest }),
			modelcheck.Always(derivedKept, func(s state) bool { return s.key.DropsRow || !s.usable(s.lastServed) || s.served == s.lastServed }),
			modelcheck.Always(derivedDrops, func(s state) bool { return !s.key.DropsRow || s.served == 0 || s.served == s.newest }),
		},
	}
}

func derivedModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(derivedModel(func(*derive.Key, derivedState) {}), modelcheck.Options{})}
}

func derivedMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(*derive.Key, derivedState)) {
		all = append(all, modelcheck.MutationOf("derived/"+name, derivedModel(forge), modelcheck.Options{}, property, 6))
	}
	add("a start lifts a hook's rejection", derivedUsable, func(k *derive.Key, _ derivedState) { k.ByFunction = true })
	add("a rejected value is not tried again", derivedWell, func(k *derive.Key, _ derivedState) { k.ByFunction = false })
	add("a withheld value is discarded", derivedKept, func(k *derive.Key, s derivedState) { k.HasLastGood = s.served != 0 })
	add("on_reject is ignored", derivedDrops, func(k *derive.Key, _ derivedState) { k.DropsRow = false })
	return all
}
