package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The revived model has one key of a live session, a server whose crash brings back the row that was deleted last, and a
// node that lists the key and deletes it at the listed revision. The session keeps its ID, and the bucket is not re-created.

const (
	revivedKeeps = "a row that the session has put and not deleted stays"
	revivedGoes  = "a revived row can always be deleted again"

	revivedPuts = 3
)

type revivedState struct {
	puts int
	// Revisions of the key; 0 is none. wanted is the one that the bucket should have.
	row, wanted, deleted, listed, deleting int

	held, sent, stored bool
}

type revivedAction string

func (s revivedState) next(a revivedAction, forge func(*sessions.ListedRow)) (revivedState, bool) {
	was := s
	switch {
	case a == "a put is sent" && s.puts < revivedPuts:
		s.sent = true
	case a == "the put is stored" && s.sent && !s.stored:
		s.puts++
		s.row, s.wanted, s.stored = s.puts, s.puts, true
	case a == "the put returns" && s.stored:
		s.held, s.sent, s.stored = true, false, false
	case a == "the session deletes" && s.held && !s.sent:
		s.deleted, s.row, s.wanted, s.held = s.row, 0, 0, false
	case a == "the server crashes" && s.row == 0:
		s.row = s.deleted
	case a == "the node lists":
		s.listed = s.row
	case a == "the node decides":
		seen := sessions.ListedRow{Current: true, Held: s.held, Writing: s.sent}
		forge(&seen)
		if unwanted, sure := seen.Unwanted(); !unwanted {
			s.listed = 0
		} else if sure {
			s.deleting = s.listed
		}
	case a == "its delete arrives":
		if s.row == s.deleting {
			s.row = 0
		}
		s.deleting = 0
	}
	return s, s != was
}

func revivedModel(forge func(*sessions.ListedRow)) modelcheck.Model[revivedState, revivedAction] {
	return modelcheck.Model[revivedState, revivedAction]{
		Name: "revived",
		Init: []revivedState{{}},
		Actions: func(_ revivedState, out []revivedAction) []revivedAction {
			return append(out, "a put is sent", "the put is stored", "the put returns", "the session deletes", "the server crashes",
				"the node lists", "the node decides", "its delete arrives")
		},
		Next:   func(s revivedState, a revivedAction) (revivedState, bool) { return s.next(a, forge) },
		Encode: func(s revivedState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[revivedState]{
			modelcheck.Always(revivedKeeps, func(s revivedState) bool { return s.wanted == 0 || s.row == s.wanted }),
			modelcheck.Reachable(revivedGoes, func(s revivedState) bool { return s.row == s.wanted }),
		},
	}
}

func revivedModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(revivedModel(func(*sessions.ListedRow) {}), modelcheck.Options{})}
}

func revivedMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, forge func(*sessions.ListedRow)) {
		all = append(all, modelcheck.MutationOf("revived/"+name, revivedModel(forge), modelcheck.Options{}, property, 12))
	}
	add("a write in flight is ignored", revivedKeeps, func(r *sessions.ListedRow) { r.Writing = false })
	add("held rows are ignored", revivedKeeps, func(r *sessions.ListedRow) { r.Held = false })
	add("every row counts as held", revivedGoes, func(r *sessions.ListedRow) { r.Held = true })
	return all
}
