package models

import (
	"strings"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The release model upgrades a projection. The earlier release skips an event ("e") and ignores a detail ("d"), which the
// later one reads. The stream may be trimmed at any time.

type prlState struct {
	stream  string
	rows    string // a letter for each applied record, in upper case if it was not read
	trimmed bool
	later   bool
	stopped bool
}

const (
	prlEvents  = "an upgraded node that goes on lacks no event"
	prlSame    = "on a whole stream, an upgraded node has the rows of a new one"
	prlRefuses = "only a missed event stops an upgrade"
)

type prlRule func(f projection.Fitness, whole bool) bool

func (mayGoOn prlRule) next(s prlState, verb string) (prlState, bool) {
	if s.stopped {
		return s, false
	}
	switch verb {
	case "trim":
		s.trimmed = true
	case "upgrade":
		fitness := projection.Sound
		if strings.Contains(s.rows, "E") {
			fitness = projection.Wrong
		} else if strings.Contains(s.rows, "D") {
			fitness = projection.Doubtful
		}
		s.later = true
		switch {
		case mayGoOn(fitness, !s.trimmed):
		case s.trimmed:
			s.stopped = true
		default:
			s.rows = s.stream
		}
	default:
		s.stream += verb
		if !s.later {
			verb = strings.ToUpper(verb)
		}
		s.rows += verb
	}
	return s, len(s.stream) <= 3
}

func prlModel(rule prlRule) modelcheck.Model[prlState, string] {
	return modelcheck.Model[prlState, string]{
		Name: "projection-release", Init: []prlState{{}}, Next: rule.next,
		Actions: func(_ prlState, out []string) []string { return append(out, "e", "d", "trim", "upgrade") },
		Encode: func(s prlState, out []byte) []byte {
			return append(append(out, flags(s.trimmed, s.later, s.stopped)), s.rows...)
		},
		Properties: []modelcheck.Property[prlState]{
			modelcheck.Always(prlEvents, func(s prlState) bool { return !s.later || s.stopped || !strings.Contains(s.rows, "E") }),
			modelcheck.Always(prlSame, func(s prlState) bool { return !s.later || s.trimmed || s.rows == s.stream }),
			modelcheck.Always(prlRefuses, func(s prlState) bool { return !s.stopped || strings.Contains(s.rows, "E") }),
			modelcheck.Sometimes("an upgrade is stopped", func(s prlState) bool { return s.stopped }),
		},
	}
}

func projectionReleaseMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, rule prlRule) {
		all = append(all, modelcheck.MutationOf("projection-release/"+name, prlModel(rule), modelcheck.Options{}, property, 4))
	}
	add("a trimmed stream excuses all", prlEvents, func(f projection.Fitness, whole bool) bool { return f == projection.Sound || !whole })
	add("a doubt starts no rebuild", prlSame, func(f projection.Fitness, _ bool) bool { return f != projection.Wrong })
	add("a doubt stops the node", prlRefuses, func(f projection.Fitness, _ bool) bool { return f == projection.Sound })
	return all
}
