package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/internal/store/layout"
)

// The transient model has one row of any kind, and a bucket that loses it. Its writer writes it again only if it would
// otherwise go away.

type transientState struct {
	row                       layout.Row
	renewed                   bool // its writer keeps it alive
	inLog, inFold, logChanged bool
}

const (
	transientKept = "a row that nobody writes again stays in the fold"
	transientWell = "a fold of rows that are written again can get well without an operator"
)

func transientModel(forge func(*layout.Row)) modelcheck.Model[transientState, string] {
	var kinds []transientState
	add := func(renewed bool, rows ...layout.Row) {
		for _, row := range rows {
			kinds = append(kinds, transientState{row: row, renewed: renewed, inLog: true, inFold: true})
		}
	}
	type row = layout.Row
	add(true, row{Owned: true}, row{Drops: true, TTL: 1}, row{Drops: true, LogAges: true})
	add(false, row{}, row{Drops: true}, row{TTL: 1}, row{LogAges: true}, row{Drops: true, TTL: -1, LogAges: true})
	return modelcheck.Model[transientState, string]{
		Name: "transient", Init: kinds,
		Actions: func(_ transientState, out []string) []string { return append(out, "lose", "write", "follow") },
		Next: func(s transientState, a string) (transientState, bool) {
			seen := s.row
			forge(&seen)
			switch {
			case a == "lose":
				s.inLog, s.logChanged = false, true
			case a == "write" && s.renewed:
				s.inLog = true
			case a == "follow" && (!s.logChanged || !s.inFold || layout.Transient(seen)):
				s.inFold, s.logChanged = s.inLog, false
			}
			return s, true
		},
		Encode: func(s transientState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[transientState]{
			modelcheck.Always(transientKept, func(s transientState) bool { return s.renewed || s.inFold }),
			modelcheck.Reachable(transientWell, func(s transientState) bool { return !s.renewed || s.inFold && !s.logChanged }),
		},
	}
}

// The overlap model has two stores in one directory. Their processes follow the log at their own speeds, and stop at any time.
// A release that does not look for the other store may load a re-created bucket into its own.

type overlapState struct {
	stores  [2]layout.Copy // the zero value is none
	running [2]bool
	newest  uint64 // the highest revision of the first log that a store has had
	stale   bool   // a process has started below it
}

type overlapAction struct {
	verb  string
	store int
}

const (
	overlapKept  = "a store with the newest rows of the first log stays"
	overlapFresh = "a restart gets the newest rows"
	overlapOne   = "the stores of one log can become one"
)

func (s overlapState) next(a overlapAction, forge func(verb string, other *layout.Copy)) (overlapState, bool) {
	own, other := &s.stores[a.store], &s.stores[1-a.store]
	runs, otherRuns, seen := s.running[a.store], s.running[1-a.store], *other
	forge(a.verb, &seen)
	switch {
	case a.verb == "follow" && runs && own.Log == 1 && own.Revision < 3:
		own.Revision++
		s.newest = max(s.newest, own.Revision)
	case a.verb == "stop":
		s.running[a.store] = false
	case a.verb == "copy" && !own.Loaded && otherRuns:
		*own, s.running[a.store] = *other, true
	case a.verb == "load" && !own.Loaded:
		*own = layout.Copy{Log: 2, Revision: 3, Loaded: true}
	case a.verb == "restart" && own.Loaded && !runs && !otherRuns && !layout.Newer(seen, *own):
		s.running[a.store], s.stale = true, own.Log == 1 && own.Revision < s.newest
	case a.verb == "tidy" && runs && !otherRuns && layout.Replaces(*own, seen):
		*other = layout.Copy{}
	default:
		return s, false
	}
	return s, true
}

func overlapModel(forge func(verb string, other *layout.Copy)) modelcheck.Model[overlapState, overlapAction] {
	return modelcheck.Model[overlapState, overlapAction]{
		Name: "overlap", Init: []overlapState{{stores: [2]layout.Copy{{Log: 1, Loaded: true}}}},
		Actions: func(_ overlapState, out []overlapAction) []overlapAction {
			for _, verb := range []string{"follow", "stop", "copy", "load", "restart", "tidy"} {
				out = append(out, overlapAction{verb, 0}, overlapAction{verb, 1})
			}
			return out
		},
		Next:   func(s overlapState, a overlapAction) (overlapState, bool) { return s.next(a, forge) },
		Encode: func(s overlapState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[overlapState]{
			modelcheck.Always(overlapKept, func(s overlapState) bool {
				newest := layout.Copy{Log: 1, Revision: s.newest, Loaded: true}
				return s.stores[0] == newest || s.stores[1] == newest
			}),
			modelcheck.Always(overlapFresh, func(s overlapState) bool { return !s.stale }),
			modelcheck.Reachable(overlapOne, func(s overlapState) bool { return s.stores[0].Log != s.stores[1].Log }),
		},
	}
}

func spareModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(transientModel(func(*layout.Row) {}), modelcheck.Options{}),
		modelcheck.CaseOf(overlapModel(func(string, *layout.Copy) {}), modelcheck.Options{}),
	}
}

func spareMutations() (all []modelcheck.Mutation) {
	row := func(name, property string, forge func(*layout.Row)) {
		all = append(all, modelcheck.MutationOf("transient/"+name, transientModel(forge), modelcheck.Options{}, property, 10))
	}
	row("a table that keeps rows counts as dropping them", transientKept, func(r *layout.Row) { r.Drops = true })
	row("a row that never expires counts as aging", transientKept, func(r *layout.Row) { r.TTL = max(r.TTL, 0) })
	row("the maximum age is not recorded", transientWell, func(r *layout.Row) { r.LogAges = false })
	store := func(name, property, at string, forge func(*layout.Copy)) {
		m := overlapModel(func(verb string, other *layout.Copy) {
			if verb == at {
				forge(other)
			}
		})
		all = append(all, modelcheck.MutationOf("overlap/"+name, m, modelcheck.Options{}, property, 10))
	}
	store("a newer store is removed", overlapKept, "tidy", func(c *layout.Copy) { c.Revision = 0 })
	store("a store of another log is removed", overlapKept, "tidy", func(c *layout.Copy) { c.Log = 0 })
	store("a restart takes any store", overlapFresh, "restart", func(c *layout.Copy) { c.Revision = 0 })
	store("an equal store stays", overlapOne, "tidy", func(c *layout.Copy) { c.Revision++ })
	return all
}
