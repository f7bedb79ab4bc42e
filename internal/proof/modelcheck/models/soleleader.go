package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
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

// The tenure model has a replica that stays silent. A leader's report says that no earlier leader is left only if that
// is so, but the leader may be deposed itself, and answer all the same. A deposed leader lacks later markers.

type tenureState struct {
	now, term uint8
	deposed   bool
	// last is the current leader's last revision, and old that of the deposed one.
	last, old uint8
	tenure    bucket.Tenure
	readAt    uint8 // 0 before the read
	stale     bool
	// marker is the revision of the writer's marker, and markedAt when it was sent.
	marker, markedAt uint8
}

type tenureForge struct {
	// anyMajority ignores that a silent replica may be an earlier leader, and noCommit that it may be a later one.
	anyMajority, noCommit bool
}

const slTenured = "a tenure confirms a read"

func (f tenureForge) next(s tenureState, verb string) (tenureState, bool) {
	switch verb {
	case "depose":
		s.term, s.deposed, s.old = s.term+1, true, s.last
		return s, s.term < slTerms
	case "step down":
		s.deposed = false
		return s, true
	case "mark":
		s.now, s.last = s.now+1, s.last+1
		s.marker, s.markedAt = s.last, s.now
	case "read":
		s.now++
		s.readAt, s.stale = s.now, s.deposed
	default:
		s.now++
		r := bucket.Report{Leader: fmt.Sprint("term ", s.term), Last: uint64(s.last)}
		r.AllFollowOrStopped = !s.deposed || f.anyMajority
		if verb == "deposed reports" {
			if !s.deposed {
				return s, false
			}
			r.Leader, r.Last, r.AllFollowOrStopped = fmt.Sprint("term ", s.term-1), uint64(s.old), true
		}
		if f.noCommit {
			r.Last = uint64(s.marker)
		}
		s.tenure = s.tenure.After(r, slSpan(s.now).Ended).AfterCommit(uint64(s.marker), slSpan(s.markedAt).Began)
	}
	return s, s.now <= slTicks
}

func tenureModel(f tenureForge) modelcheck.Model[tenureState, string] {
	confirmed := func(s tenureState) bool { return s.readAt > 0 && s.tenure.Covers(slSpan(s.readAt)) }
	return modelcheck.Model[tenureState, string]{
		Name: "write/tenure", Init: []tenureState{{}}, Next: f.next,
		Actions: func(_ tenureState, out []string) []string {
			return append(out, "depose", "step down", "report", "deposed reports", "read", "mark")
		},
		Encode: func(s tenureState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[tenureState]{
			modelcheck.Always(slCurrent, func(s tenureState) bool { return !confirmed(s) || !s.stale }),
			modelcheck.Sometimes(slTenured, confirmed),
		},
	}
}

func soleLeaderModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(slModel(slForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(tenureModel(tenureForge{}), modelcheck.Options{}),
	}
}

func soleLeaderMutations() (all []modelcheck.Mutation) {
	tenure := func(name string, f tenureForge) {
		all = append(all, modelcheck.MutationOf("write/"+name, tenureModel(f), modelcheck.Options{}, slCurrent, 6))
	}
	tenure("a tenure begins with any majority", tenureForge{anyMajority: true})
	tenure("a tenure needs no commit", tenureForge{noCommit: true})
	add := func(name string, f slForge) {
		all = append(all, modelcheck.MutationOf("write/"+name, slModel(f), modelcheck.Options{}, slCurrent, 6))
	}
	add("a majority makes a leader the only one", slForge{majority: true})
	add("a new term is not noticed", slForge{anyTerm: true})
	add("a report after the read is enough", slForge{afterOnly: true})
	return all
}
