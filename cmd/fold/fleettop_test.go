package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
)

func TestTopShowsHowFarEachStoppedNodeIs(t *testing.T) {
	stoppedAt := func(name string, applied uint64) fleet.Node {
		return fleet.Node{Name: name, Applied: applied, State: runtime.StateStopped, Problems: []string{"FoldStopped"}}
	}
	nodes := []fleet.Node{stoppedAt("a", 100), stoppedAt("b", 130), stoppedAt("c", 90)}

	lines, _ := fleetFrame{Nodes: nodes}.lines(lineWidth)
	holdsAll(t, strings.Join(lines, "\n"), "APPLIED  LAG", " 130      -  ", "applied: b (130), a (100), c (90)\n")
}
