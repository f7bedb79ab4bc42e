// Package problem presents a fold's conditions to an operator. The page, fold status and fold top show the
// same problems, each under the name of its alert.
package problem

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/sys/failure"
)

// Problem is foldhttp.Problem. Text and Hint may quote an error or a path, so they stay on the node.
type Problem struct{ Alert, Text, Hint, Runbook string }

// Runbook returns the URL of an alert's section in the operating guide.
func Runbook(alert string) string {
	return "https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#" + strings.ToLower(alert)
}

// shown returns the conditions that an operator should look at.
func shown(states []condition.State) (all []condition.State) {
	delayed := false
	for _, c := range states {
		if len(c.Findings) == 0 || c.Alert == "" || c.Delays && delayed {
			continue
		}
		all, delayed = append(all, c), delayed || c.Delays
	}
	return all
}

// Of returns the problems among the conditions of a fold, the most urgent one first.
func Of(states []condition.State) (all []Problem) {
	for _, c := range shown(states) {
		for _, found := range c.Findings {
			all = append(all, Problem{Alert: c.Alert, Text: found.Text, Hint: found.Hint, Runbook: Runbook(c.Alert)})
		}
	}
	return all
}

// Names returns the alerts of a fold's problems, with no text that must stay on the node. A detail follows a colon.
func Names(states []condition.State) (names []string) {
	for _, c := range shown(states) {
		for _, found := range c.Findings {
			names = append(names, strings.TrimSuffix(nameOf(c.Row)+": "+found.Detail, ": "))
		}
	}
	return slices.Compact(names)
}

func nameOf(r condition.Row) string {
	if r.Alert == condition.Impaired {
		return r.Alert + ": " + r.Name
	}
	return r.Alert
}

// Named returns the condition for a result of Names, with the detail added to Short. One that is not among
// known, as of a newer node, is described by its name.
func Named(name string, known []condition.State) condition.Row {
	if alert, ok := strings.CutSuffix(name, ": "+failure.Render); ok { // it shares the alert of the side buckets
		return condition.Row{Alert: alert, Short: "Render fails"}
	}
	if alert, ok := strings.CutSuffix(name, ": "+failure.Store); ok {
		return condition.Row{Alert: alert, Short: "store was removed"}
	}
	for _, c := range known {
		detail, ok := strings.CutPrefix(name, nameOf(c.Row))
		if ok && c.Alert != "" && (detail == "" || detail[0] == ':') {
			c.Short += detail
			return c.Row
		}
	}
	alert, _, _ := strings.Cut(name, ":")
	return condition.Row{Alert: alert, Short: name}
}
