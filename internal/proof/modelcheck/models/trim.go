package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The trim model has one key, a cleaner with a stale view that removes its delete marker, and a fold that can lag for any time.
// The log can be re-created, except while a purge is in flight. The bucket can be short of room at any time, but takes the record.

const (
	trimKeepsRows = "a removal takes no row"
	trimNoticed   = "a fold that has missed a marker has an audit pending after its next poll"
	trimQuiet     = "a fold requests no audit after a short absence, unless markers went early"
	trimStays     = "a bucket with room keeps its young markers, and its newest ones"
	trimEnds      = "the marker can always go, and the fold become equal to the log"

	trimWrites, trimHorizon = 4, len(trimAges) - 1
)

// trimAges are the steps in which time passes.
var trimAges = [...]time.Duration{0, trim.ShortLife, trim.Life / 2, trim.Life}

type trimState struct {
	writes int
	head   uint64
	last   trim.Message // of the key; zero if it has none
	isRow  bool
	age    int // of last

	seen     trim.Message // the marker that the cleaner knows
	below    uint64       // of the purge in flight
	recorded uint64       // trim.Record.UpTo
	hasty    bool         // a marker was picked that should stay
	took     bool         // a purge has removed a row

	hasRow, audit bool // of the fold
	sincePoll     int
	cursor        uint64
	excused       bool // it was ever away for long, or a marker went early
	unnoticed     bool
}

type trimAction string

type trimForge struct {
	below   func(seen, last trim.Message) (uint64, bool)
	fate    func(trim.Bucket, trim.Marker, float64) trim.Fate
	fresh   func(trim.Gap) bool
	doubted func(trim.Gap, trim.Bucket) bool
}

func (s trimState) bucket() trim.Bucket { return trim.Bucket{Early: trim.Record{UpTo: s.recorded}} }

// pick lets the cleaner decide about the key's marker, and write the record.
func (s trimState) pick(f trimForge, newer int, excess float64) trimState {
	m := trim.Marker{Revision: s.last.Revision, Age: trimAges[s.age], Newer: newer}
	fate := f.fate(s.bucket(), m, excess)
	if s.isRow || m.Revision == 0 || fate == trim.Stays {
		return s
	}
	s.hasty = s.hasty || excess == 0 && m.Revision > s.recorded && (m.Age < time.Hour || newer < 10_000)
	s.seen = s.last
	if fate == trim.GoesEarly {
		s.recorded, s.excused = m.Revision, true
	}
	return s
}

// poll lets the fold catch up, and check what it has skipped.
func (s trimState) poll(f trimForge) trimState {
	skipped := s.head - s.cursor
	if s.last.Revision > s.cursor {
		s.hasRow, skipped = s.isRow, skipped-1
	}
	gap := trim.Gap{First: s.cursor + 1, Age: trimAges[s.sincePoll]}
	s.audit = s.audit || skipped > 0 && !f.fresh(gap) && f.doubted(gap, s.bucket())
	s.cursor, s.sincePoll, s.unnoticed = s.head, 0, s.hasRow != s.isRow && !s.audit
	return s
}

func (s trimState) next(a trimAction, f trimForge) (trimState, bool) {
	was := s
	switch a {
	case "put", "delete":
		s.writes, s.head = s.writes+1, s.head+1
		s.last, s.isRow, s.age = trim.Message{Revision: s.head, UnixNano: int64(s.writes)}, a == "put", 0
	case "re-create":
		if s.below == 0 {
			s.head, s.last, s.isRow, s.hasRow = 0, trim.Message{}, false, false
			s.cursor, s.recorded = 0, 0
		}
	case "time passes":
		s.age, s.sincePoll = min(s.age+1, trimHorizon), min(s.sincePoll+1, trimHorizon)
		s.excused = s.excused || trimAges[s.sincePoll] >= 30*time.Minute
	case "the cleaner picks":
		s = s.pick(f, trim.Spare, 0)
	case "the cleaner picks among few":
		s = s.pick(f, trim.Spare-1, 0)
	case "the cleaner needs room":
		s = s.pick(f, 1, 1)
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
		s = s.poll(f)
	case "the fold audits":
		if s.audit {
			s.hasRow, s.audit, s.cursor = s.isRow, false, s.head
		}
	}
	return s, s != was && s.writes <= trimWrites
}

func trimModel(mutate func(*trimForge)) modelcheck.Model[trimState, trimAction] {
	forge := trimForge{below: trim.Below, fate: trim.FateOf, fresh: trim.Gap.Fresh, doubted: trim.Gap.Doubted}
	mutate(&forge)
	return modelcheck.Model[trimState, trimAction]{
		Name: "trim",
		Init: []trimState{{}},
		Actions: func(s trimState, out []trimAction) []trimAction {
			if s.writes < trimWrites { // so that it is no way out for trimEnds
				out = append(out, "re-create")
			}
			return append(out, "put", "delete", "time passes", "the cleaner picks", "the cleaner picks among few", "the cleaner needs room",
				"the cleaner reads", "the purge arrives", "the fold polls", "the fold audits")
		},
		Next:   func(s trimState, a trimAction) (trimState, bool) { return s.next(a, forge) },
		Encode: func(s trimState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[trimState]{
			modelcheck.Always(trimKeepsRows, func(s trimState) bool { return !s.took }),
			modelcheck.Always(trimNoticed, func(s trimState) bool { return !s.unnoticed }),
			modelcheck.Always(trimQuiet, func(s trimState) bool { return s.excused || !s.audit }),
			modelcheck.Always(trimStays, func(s trimState) bool { return !s.hasty }),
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
	add("markers go early without a record", trimNoticed, func(f *trimForge) {
		f.fate = func(b trim.Bucket, m trim.Marker, excess float64) trim.Fate {
			return min(trim.FateOf(b, m, excess), trim.Goes)
		}
	})
	add("the record is read one short", trimNoticed, func(f *trimForge) {
		f.doubted = func(g trim.Gap, b trim.Bucket) bool { return trim.Gap{First: g.First + 1, Age: g.Age}.Doubted(b) }
	})
	add("a long absence is no evidence", trimNoticed, func(f *trimForge) {
		f.doubted = func(g trim.Gap, b trim.Bucket) bool { return trim.Gap{First: g.First}.Doubted(b) }
	})
	add("a short pause is not checked", trimNoticed, func(f *trimForge) {
		f.fresh = func(g trim.Gap) bool { return trim.Gap{Age: g.Age / 2}.Fresh() }
	})
	add("every gap raises a doubt", trimQuiet, func(f *trimForge) {
		f.doubted = func(trim.Gap, trim.Bucket) bool { return true }
	})
	add("markers go at half their life", trimStays, trimMisjudging(func(m *trim.Marker) { m.Age *= 2 }))
	add("a marker counts itself as newer", trimStays, trimMisjudging(func(m *trim.Marker) { m.Newer++ }))
	add("markers stay", trimEnds, trimMisjudging(func(m *trim.Marker) { m.Newer = 0 }))
	return all
}

// trimMisjudging returns a mutation whose cleaner has a wrong view of each marker.
func trimMisjudging(change func(*trim.Marker)) func(*trimForge) {
	return func(f *trimForge) {
		f.fate = func(b trim.Bucket, m trim.Marker, excess float64) trim.Fate {
			change(&m)
			return trim.FateOf(b, m, excess)
		}
	}
}
