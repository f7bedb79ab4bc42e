package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The render model has a node with one function of Render. A commit changes the function's table or another one. It is
// stored, announced to the function and published in three steps, and a call has three steps too.

const (
	renderLoaded = "a wait passes only once the proxy has the change"
	renderFails  = "a wait fails only if the function keeps failing on the change"
	renderEnds   = "a wait is decided once the function has no work left"
	renderWrites = 4
)

type renderStep uint8

const (
	renderIdle renderStep = iota
	renderBegun
	renderMade
)

type renderState struct {
	// table has the revision of the table's last change after each commit.
	table             [renderWrites + 1]uint8
	stored, published uint8
	commit, call      renderStep
	due               bool // a change or a failure asks for a call
	calls             settle.RenderCalls
	// These are values of table. The last two are -1 before the first call with that result.
	snapshot, proxy, refused int
}

// renderForge has the faults that a mutation can plant.
type renderForge struct{ afterCommit, beginLate, ignoresErrors, silent bool }

func (f renderForge) next(s renderState, step string) (renderState, bool) {
	switch {
	case (step == "change" || step == "other") && s.commit == renderIdle && s.stored < renderWrites:
		s.stored++
		s.table[s.stored], s.commit = s.table[s.stored-1], renderBegun
		if step == "change" {
			s.table[s.stored] = s.stored
		}
	case step == "announce" && s.commit == renderBegun:
		before := settle.Position{Settled: uint64(s.published)}
		if f.afterCommit {
			before.Settled++
		}
		s.commit = renderMade
		if s.table[s.stored] == s.stored {
			s.calls, s.due = s.calls.Changed(before), !f.silent
		}
	case step == "publish" && s.commit == renderMade:
		s.published, s.commit = s.stored, renderIdle
	case step == "begin" && s.call == renderIdle && s.due:
		s.calls, s.due, s.call = s.calls.Begin(), false, renderBegun
	case step == "snapshot" && s.call == renderBegun:
		s.snapshot, s.call = int(s.table[s.stored]), renderMade
	case step == "succeed" && s.call == renderMade:
		if f.beginLate {
			s.calls = s.calls.Begin()
		}
		s.calls, s.proxy, s.call = s.calls.End(true), s.snapshot, renderIdle
	case step == "fail" && s.call == renderMade:
		s.calls, s.refused, s.due, s.call = s.calls.End(f.ignoresErrors), s.snapshot, true, renderIdle
	case step == "retry" && s.call == renderMade: // a failure that is not yet lasting
		s.due, s.call = true, renderIdle
	default:
		return s, false
	}
	return s, true
}

// eachWait reports whether holds is true of the wait for each published revision. change is the table's state there.
func (s renderState) eachWait(holds func(answer protocol.Serving, change int) bool) bool {
	for revision := range s.published + 1 {
		if !holds(s.calls.Serves(settle.Position{Settled: uint64(revision)}), int(s.table[revision])) {
			return false
		}
	}
	return true
}

func renderModel(f renderForge) modelcheck.Model[renderState, string] {
	return modelcheck.Model[renderState, string]{
		Name: "render", Init: []renderState{{due: true, proxy: -1, refused: -1}}, Next: f.next,
		Encode: func(s renderState, out []byte) []byte { return fmt.Append(out, s) },
		Actions: func(_ renderState, out []string) []string {
			return append(out, "change", "other", "announce", "publish", "begin", "snapshot", "succeed", "fail",
				"retry")
		},
		Properties: []modelcheck.Property[renderState]{
			modelcheck.Always(renderLoaded, func(s renderState) bool {
				return s.eachWait(func(a protocol.Serving, change int) bool {
					return a != protocol.ServingYes || s.proxy >= change
				})
			}),
			modelcheck.Always(renderFails, func(s renderState) bool {
				return s.eachWait(func(a protocol.Serving, change int) bool {
					return a != protocol.ServingFailed || s.refused >= change
				})
			}),
			modelcheck.Always(renderEnds, func(s renderState) bool {
				decided := func(a protocol.Serving, _ int) bool { return a != protocol.ServingBehind }
				return s.due || s.call != renderIdle || s.eachWait(decided)
			}),
		},
	}
}

func renderModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(renderModel(renderForge{}), modelcheck.Options{})}
}

func renderMutations() []modelcheck.Mutation {
	mutation := func(name, property string, f renderForge) modelcheck.Mutation {
		return modelcheck.MutationOf("render/"+name, renderModel(f), modelcheck.Options{}, property, 8)
	}
	return []modelcheck.Mutation{
		mutation("a snapshot covers the commit that outdates it", renderLoaded, renderForge{afterCommit: true}),
		mutation("changes during a call count as loaded", renderLoaded, renderForge{beginLate: true}),
		mutation("a failure counts as a success", renderLoaded, renderForge{ignoresErrors: true}),
		mutation("a change asks for no call", renderEnds, renderForge{silent: true}),
	}
}
