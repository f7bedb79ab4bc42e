package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/foldhttp"
)

func TestTopShowsRoles(t *testing.T) {
	a := fleet.Node{Name: "a", Sessions: runtime.SessionStatus{Held: 1, Rows: 3}, Elections: []runtime.ElectionStatus{
		{Name: "dns", Role: "leader", HasLeader: true},
		{Role: "standby", HasLeader: true},
	}}
	b := fleet.Node{Name: "b", Sessions: runtime.SessionStatus{InDoubt: 1, Rows: 4, Losses: 2}, Elections: []runtime.ElectionStatus{
		{Name: "dns", Role: "standby"},
		{Name: "gc", Role: "unfit"},
		{Name: "\x1b[2J", Role: "standby"},
	}}
	lines, _ := fleetFrame{Nodes: []fleet.Node{a, b}}.lines(lineWidth)
	var report foldhttp.FoldReport
	report.Elections, report.Sessions = a.Elections, a.Sessions
	one := target{Report: &foldhttp.Report{Folds: []foldhttp.FoldReport{report}}}
	table, _ := topTable(topLines([]target{one}, []target{{}}), 0).Lines()
	lines = append(lines, table...)
	var status strings.Builder
	one.print(&status)

	text := strings.Join(append(lines, status.String()), "\n")
	for _, want := range []string{
		"leader of dns: a; 1 on standby\n",
		"leader of (fence): an unknown node; 1 on standby\n",
		"leader of gc: nobody; 0 on standby; can't campaign: b\n",
		"sessions: 1 held, 1 possibly lost; rows: 7, losses: 2\npossibly lost on: b\n",
		"ROLES", "leader: dns; standby: (fence); sessions: 1 of 1 held",
		"dns: this node leads\n", "(fence): another node leads; this node stands by\n", "1 held; rows: 3, losses: 0\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
	if strings.Contains(text, "\x1b") {
		t.Errorf("a name controls the terminal: %q", text)
	}
}
