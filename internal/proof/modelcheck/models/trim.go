package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The trim model has one key, a cleaner with a stale view that removes its delete marker, and a fold that can lag for any time.
// The log can be re-created, except while a purge is in flight. Time passes in fifths of a marker's life.

const (
	trimKeepsRows   = "a removal takes no row"
	trimNoticed     = "a fold that has missed a marker has an audit pending after its next poll"
	trimQuiet       = "a fold that keeps up requests no audit"
	trimNotRuledOut = "the log's state never rules out a removal that is due"
	trimEnds        = "the marker can always go, and the fold become equal to the log"

	trimWrites, trimHorizon = 4, 5
)

type trimState struct {
	writes int
	head   uint64
	last   trim.Message // of the key; zero if it has none
	isRow  bool
	age    int // of last

	seen  trim.Message // the marker that the cleaner knows
	below uint64       // of the purge in flight
	took  bool         // a purge has removed a row

	hasRow, audit bool // of the fold
	sincePoll     int
	lagged        bool // ever
	unnoticed     bool
	ruledOut      bool
}

type trimAction string

type trimForge struct {
	below   func(seen, last trim.Message) (uint64, bool)
	due     func(trim.Bucket, time.Duration, int) bool
	missed  func(took, life time.Duration) bool
	removed func(trim.Bucket, uint64) bool
}

// rulesOutDue reports whether a marker is due in some bucket whose later state would spare a fold its audit.
func (f trimForge) rulesOutDue(revision uint64, age time.Duration) bool {
	for _, then := range []trim.Bucket{{}, {Limited: true, Used: 1}} {
		for _, newer := range []int{0, 1, 255, 256} {
			later := trim.Bucket{Limited: then.Limited, Last: revision + uint64(newer)}
			if f.due(then, age, newer) && !f.removed(later, revision) {
				return true
			}
		}
	}
	return false
}

func (s trimState) next(a trimAction, f trimForge) (trimState, bool) {
	was, life := s, trim.Life(1)
	fifths := func(n int) time.Duration { return time.Duration(n) * life / trimHorizon }
	switch a {
	case "put", "delete":
		s.writes, s.head = s.writes+1, s.head+1
		s.last, s.isRow, s.age = trim.Message{Revision: s.head, UnixNano: int64(s.writes)}, a == "put", 0
	case "re-create":
		if s.below == 0 {
			s.head, s.last, s.isRow, s.hasRow = 0, trim.Message{}, false, false
		}
	case "time passes":
		s.age, s.sincePoll = min(s.age+1, trimHorizon), min(s.sincePoll+1, trimHorizon)
		s.lagged = s.lagged || s.sincePoll > 3
	case "the cleaner picks":
		if !s.isRow && f.due(trim.Bucket{Nodes: 1}, fifths(s.age), 1000) {
			s.seen = s.last
		}
		s.ruledOut = s.ruledOut || f.rulesOutDue(s.last.Revision, fifths(s.age))
	case "the cleaner reads":
		if below, ok := f.below(s.seen, s.last); ok {
			s.below = below
		}
	case "the purge arrives":
		if s.last.Revision < s.below {
			s.last, s.took, s.isRow = trim.Message{}, s.took || s.isRow, false
		}
		s.below = 0
	case "the fold polls":
		if s.last.Revision != 0 {
			s.hasRow = s.isRow
		}
		s.audit = s.audit || f.missed(fifths(s.sincePoll), life)
		s.sincePoll, s.unnoticed = 0, s.hasRow != s.isRow && !s.audit
	case "the fold audits":
		if s.audit {
			s.hasRow, s.audit = s.isRow, false
		}
	}
	return s, s != was && s.writes <= trimWrites
}

func trimModel(mutate func(*trimForge)) modelcheck.Model[trimState, trimAction] {
	forge := trimForge{below: trim.Below, due: trim.Due, missed: trim.MayHaveMissed, removed: trim.MayHaveRemoved}
	mutate(&forge)
	return modelcheck.Model[trimState, trimAction]{
		Name: "trim",
		Init: []trimState{{}},
		Actions: func(s trimState, out []trimAction) []trimAction {
			if s.writes < trimWrites { // so that it is no way out for trimEnds
				out = append(out, "re-create")
			}
			return append(out, "put", "delete", "time passes", "the cleaner picks", "the cleaner reads", "the purge arrives", "the fold polls", "the fold audits")
		},
		Next:   func(s trimState, a trimAction) (trimState, bool) { return s.next(a, forge) },
		Encode: func(s trimState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[trimState]{
			modelcheck.Always(trimKeepsRows, func(s trimState) bool { return !s.took }),
			modelcheck.Always(trimNoticed, func(s trimState) bool { return !s.unnoticed }),
			modelcheck.Always(trimQuiet, func(s trimState) bool { return s.lagged || !s.audit }),
			modelcheck.Always(trimNotRuledOut, func(s trimState) bool { return !s.ruledOut }),
			modelcheck.Reachable(trimEnds, func(s trimState) bool { return s.hasRow == s.isRow && (s.isRow || s.last.Revision == 0) }),
		},
	}
}

func trimModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(trimModel(func(*trimForge) {}), modelcheck.Options{})}
}

func trimMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, mutate func(*trimForge)) {
		all = append(all, modelcheck.MutationOf("trim/"+name, trimModel(mutate), modelcheck.Options{}, property, 14))
	}
	add("the purge reaches past the marker", trimKeepsRows, func(f *trimForge) {
		f.below = func(seen, last trim.Message) (uint64, bool) {
			below, ok := trim.Below(seen, last)
			return below + 1, ok
		}
	})
	add("only revisions are compared", trimKeepsRows, func(f *trimForge) {
		f.below = func(seen, last trim.Message) (uint64, bool) {
			last.UnixNano = seen.UnixNano
			return trim.Below(seen, last)
		}
	})
	add("markers go early", trimNoticed, func(f *trimForge) {
		f.due = func(b trim.Bucket, age time.Duration, newer int) bool { return trim.Due(b, 2*age, newer) }
	})
	add("every poll raises a doubt", trimQuiet, func(f *trimForge) {
		f.missed = func(took, _ time.Duration) bool { return trim.MayHaveMissed(took, trim.ShortLife) }
	})
	add("a bucket with room was never crowded", trimNotRuledOut, func(f *trimForge) {
		f.removed = func(b trim.Bucket, first uint64) bool { return trim.MayHaveRemoved(trim.Bucket{Last: b.Last}, first) }
	})
	add("markers stay", trimEnds, func(f *trimForge) {
		f.due = func(b trim.Bucket, age time.Duration, _ int) bool { return trim.Due(b, age, 0) }
	})
	return all
}
