package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The sole-leader model has a writer that reads a row, and decides not to write if bucket.Unanimity covers the read.
// Leaders are deposed and step down at any time, and a deposed one answers reads. A leader reports that all replicas
// follow it only while there is no deposed one. Each step of the writer takes one tick.

const slTicks, slTerms = 6, 3

type slState struct {
	now, term uint8
	deposed   bool
	// unanimity is what the writer has learned from reports.
	unanimity bucket.Unanimity
	readAt    uint8 // 0 before the read
	stale     bool
}

type slForge struct {
	// majority counts the report of a leader that a majority follows, and anyTerm ignores who leads.
	majority, anyTerm bool
	// afterOnly asks only for a report after the read.
	afterOnly bool
}

// Properties of the sole-leader model.
const (
	slCurrent   = "a decision not to write rests on a current row"
	slConfirmed = "a read is confirmed without a marker"
)

func slSpan(tick uint8) bucket.Span {
	return bucket.Span{Began: time.Unix(int64(tick), 0), Ended: time.Unix(int64(tick), 1)}
}

func (f slForge) next(s slState, verb string) (slState, bool) {
	switch verb {
	case "depose":
		s.term++
		s.deposed = true
		return s, s.term < slTerms
	case "step down":
		s.deposed = false
		return s, true
	case "report":
		s.now++
		leader := fmt.Sprint("term ", s.term)
		if f.anyTerm {
			leader = "a leader"
		}
		if s.deposed && !f.majority {
			leader = ""
		}
		s.unanimity = s.unanimity.After(leader, slSpan(s.now))
	default:
		s.now++
		s.readAt, s.stale = s.now, s.deposed
	}
	return s, s.now <= slTicks
}

func slModel(f slForge) modelcheck.Model[slState, string] {
	confirmed := func(s slState) bool {
		if f.afterOnly {
			return s.readAt > 0 && s.now > s.readAt && s.unanimity.Holds()
		}
		return s.readAt > 0 && s.unanimity.Covers(slSpan(s.readAt))
	}
	return modelcheck.Model[slState, string]{
		Name: "write/sole leader", Init: []slState{{}}, Next: f.next,
		Actions: func(_ slState, out []string) []string { return append(out, "depose", "step down", "report", "read") },
		Encode:  func(s slState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[slState]{
			modelcheck.Always(slCurrent, func(s slState) bool { return !confirmed(s) || !s.stale }),
			modelcheck.Sometimes(slConfirmed, confirmed),
		},
	}
}

func soleLeaderMutations() (all []modelcheck.Mutation) {
	add := func(name string, f slForge) {
		all = append(all, modelcheck.MutationOf("write/"+name, slModel(f), modelcheck.Options{}, slCurrent, 6))
	}
	add("a majority makes a leader the only one", slForge{majority: true})
	add("a new term is not noticed", slForge{anyTerm: true})
	add("a report after the read is enough", slForge{afterOnly: true})
	return all
}
