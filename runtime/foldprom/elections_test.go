package foldprom

import (
	"strconv"
	"testing"

	"github.com/typedfold/fold/runtime"
)

func TestElectionLabelsAreBounded(t *testing.T) {
	all := make([]runtime.ElectionStatus, 1000)
	for i := range all {
		all[i] = runtime.ElectionStatus{Name: strconv.Itoa(i), HasLeader: i != 999, Terms: 1}
	}
	sums := sumElections(all)
	if got := sums[otherElections]; len(sums) != 101 || got != (electionSum{vacant: 1, terms: 900}) {
		t.Errorf("%d label values; the others are %+v", len(sums), got)
	}
}
