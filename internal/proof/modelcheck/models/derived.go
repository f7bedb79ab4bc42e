package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/internal/row/migrate"
)

// The derived model writes one key, and starts programs whose checks or functions fail on any set of its values. Their Apply hook
// rejects one more value, until it is corrected. A value is one bit, and 0 is none.

const (
	derivedUsable = "a served row has a derived value, and no hook has rejected it"
	derivedWell   = "the newest value is served once the function succeeds on it"
	derivedKept   = "the last good value is served once the function succeeds on it"
	derivedDrops  = "a table that drops rows serves no earlier value"

	derivedRefused uint8 = 4 // the value that the Apply hook rejects
)

type derivedState struct {
	key                      migrate.Key
	newest, served, withheld uint8
	failing                  uint8 // the values on which the function fails
	refused                  uint8 // the values that the hook rejects
	lastServed               uint8 // since the row was removed; only the properties read it
}

// derivedFacts is what a start goes by. A mutation forges it.
type derivedFacts struct {
	migrate.Key
	skipped bool // the newest value is not tried
}

type derivedAction struct {
	kind   string
	values uint8
}

func (s derivedState) usable(value uint8) bool {
	return value != 0 && value&(s.failing|s.refused) == 0
}

func (s derivedState) write(value uint8) derivedState {
	s.newest, s.key.Rejected = value, value != 0 && !s.usable(value)
	if !s.key.Rejected {
		s.served, s.withheld, s.lastServed = value, 0, value
	} else if s.key.DropsRow {
		s.served, s.withheld, s.lastServed = 0, 0, 0
	}
	return s
}

func (s derivedState) start(failing uint8, forge func(*derivedFacts, derivedState)) derivedState {
	s.failing = failing
	if s.newest == 0 {
		return s
	}
	known, lastGood := derivedFacts{Key: s.key}, s.served|s.withheld
	known.HasLastGood, known.NeedsHook = lastGood != 0, lastGood != s.newest
	forge(&known, s)
	s.served, s.withheld = 0, 0
	verdict, askHook := migrate.Decide(known.Key,
		func() bool { return !known.skipped && s.newest&failing == 0 },
		func() bool { return lastGood&failing == 0 })
	s.key.Rejected = verdict != migrate.ServeNewest
	switch verdict {
	case migrate.ServeNewest:
		s.served, s.lastServed = s.newest, s.newest
	case migrate.ServeLastGood:
		s.served = lastGood
	case migrate.Withhold:
		s.withheld = lastGood
	}
	if askHook {
		return s.write(s.newest)
	}
	return s
}

func derivedModel(forge func(*derivedFacts, derivedState)) modelcheck.Model[derivedState, derivedAction] {
	type state = derivedState
	actions := []derivedAction{{"write", 0}, {"write", 1}, {"write", 2}, {"write", derivedRefused}}
	for failing := range derivedRefused {
		actions = append(actions, derivedAction{"start", failing}, derivedAction{"start with DROP_ROW", failing}, derivedAction{"correct the hook", failing})
	}
	return modelcheck.Model[state, derivedAction]{
		Name: "derived", Init: []state{{refused: derivedRefused}},
		Actions: func(_ state, out []derivedAction) []derivedAction { return append(out, actions...) },
		Next: func(s state, a derivedAction) (state, bool) {
			if a.kind == "write" {
				return s.write(a.values), true
			}
			if a.kind == "correct the hook" {
				s.refused = 0
			}
			s.key.DropsRow = a.kind == "start with DROP_ROW"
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
	return []modelcheck.Case{modelcheck.CaseOf(derivedModel(func(*derivedFacts, derivedState) {}), modelcheck.Options{})}
}

func derivedMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(*derivedFacts, derivedState)) {
		all = append(all, modelcheck.MutationOf("derived/"+name, derivedModel(forge), modelcheck.Options{}, property, 6))
	}
	add("a start lifts a hook's rejection", derivedUsable, func(k *derivedFacts, _ derivedState) { k.NeedsHook = false })
	add("a rejected value is not tried again", derivedWell, func(k *derivedFacts, _ derivedState) { k.skipped = k.Rejected })
	add("a withheld value is discarded", derivedKept, func(k *derivedFacts, s derivedState) { k.HasLastGood = s.served != 0 })
	add("on_reject is ignored", derivedDrops, func(k *derivedFacts, _ derivedState) { k.DropsRow = false })
	return all
}
