package main

import (
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/foldhttp"
)

func TestTopShowsKeysThatFailToReconcile(t *testing.T) {
	var report foldhttp.FoldReport
	report.Reconcilers = []runtime.ReconcileStatus{{Table: "Domain", FirstPassDone: true, Failing: 12, FailingKeys: []runtime.ReconcileFailure{
		{Key: "domain.a", Attempts: 3, Error: "refused"},
		{Key: "domain.b", Attempts: 1, Error: "\x1b[2J"},
	}}}
	report.Problems = []foldhttp.Problem{foldhttp.Problem(problem.Of(report.Status.Conditions(time.Now()))[0])}
	one := target{Report: &foldhttp.Report{Folds: []foldhttp.FoldReport{report}}}
	names := problem.Names(report.Status.Conditions(time.Now()))
	lines, _ := fleetFrame{Nodes: []fleet.Node{{Name: "a", Problems: names}}}.lines(lineWidth)
	table, _ := topTable(topLines([]target{one}, []target{{}}), 0).Lines()
	lines = append(lines, table...)
	var details strings.Builder
	one.print(&details)

	text := strings.Join(append(lines, details.String()), "\n")
	for _, want := range []string{
		"Reconcile fails", "reconciles Domain, 12 failing", "fail to reconcile: 12; domain.a, attempt 3: refused",
		"Domain: 0 queued, 0 running, 12 failing\n", "domain.b, attempt 1",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
	if strings.Contains(text, "\x1b") {
		t.Errorf("an error controls the terminal: %q", text)
	}
}
