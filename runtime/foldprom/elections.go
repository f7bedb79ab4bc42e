package foldprom

import (
	"github.com/typedfold/fold/internal/fold/owners"
	runtime "github.com/typedfold/fold/runtime"
)

// The first maxElections of a fold have a label value of their own. The rest share otherElections.
const (
	maxElections   = 100
	otherElections = "(others)"
)

// electionSum is the sum of the elections that have one label value.
type electionSum struct {
	leading, unfit, vacant, terms, failures float64
}

func sumElections(all []runtime.ElectionStatus) map[string]electionSum {
	sums := map[string]electionSum{}
	for i, e := range all {
		label := owners.ElectionLabel(e.Name)
		if i >= maxElections {
			label = otherElections
		}
		sum := sums[label]
		sum.leading += flag(e.Role == owners.Leader)
		sum.unfit += flag(e.Role == owners.Unfit)
		sum.vacant += flag(!e.HasLeader)
		sum.terms += float64(e.Terms)
		sum.failures += float64(e.WorkFailures)
		sums[label] = sum
	}
	return sums
}

func perElection(name, help string, value func(electionSum) float64) metric {
	return define(name, help, func(s *scrape) {
		for label, sum := range sumElections(s.Elections) {
			s.set(value(sum), label)
		}
	}, "election")
}
