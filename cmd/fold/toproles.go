package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
)

// electionsShown is how many elections fold top --bucket lists.
const electionsShown = 10

// election is what the nodes of a fleet report about one election.
type election struct {
	name   string
	health health
	byRole map[string][]string // names of nodes
}

// electionsOf returns the nodes' elections, those without a leader first.
func electionsOf(nodes []fleet.Node) []*election {
	all := map[string]*election{}
	for _, n := range nodes {
		for _, s := range n.Elections {
			e := all[s.Name]
			if e == nil {
				e = &election{name: s.Name, health: unready, byRole: map[string][]string{}}
				all[s.Name] = e
			}
			e.byRole[s.Role] = append(e.byRole[s.Role], n.Name)
			if s.HasLeader {
				e.health = healthy
			}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *election) int {
		return cmp.Or(cmp.Compare(a.health, b.health), cmp.Compare(a.name, b.name))
	})
}

func (e *election) line(width int) string {
	leader := "nobody"
	if names := e.byRole[sessions.Leader]; len(names) > 0 {
		leader = fit(names, width/2)
	} else if e.health == healthy { // it is not selected, or did not answer
		leader = "an unknown node"
	}
	name := cli.Cell(sessions.ElectionLabel(e.name))
	line := fmt.Sprintf("leader of %s: %s; %d on standby", name, leader, len(e.byRole[sessions.Standby]))
	if names := e.byRole[sessions.Unfit]; len(names) > 0 {
		line += "; can't campaign: "
		line += fit(names, width-ansi.StringWidth(line))
	}
	return line
}

// addRoles adds the lines about the fleet's elections and sessions.
func (f fleetFrame) addRoles(width int, add func(h health, format string, args ...any)) {
	elections := electionsOf(f.Nodes)
	for _, e := range elections[:min(len(elections), electionsShown)] {
		add(e.health, "%s", e.line(width))
	}
	if more := len(elections) - electionsShown; more > 0 {
		add(healthy, "--json lists %s", plural(more, "more election"))
	}
	var sum runtime.SessionStatus
	var inDoubt []string
	for _, n := range f.Nodes {
		s := n.Sessions
		sum.Held += s.Held
		sum.InDoubt += s.InDoubt
		sum.Rows += s.Rows
		sum.Losses += s.Losses
		sum.Waiting += s.Waiting
		sum.Failing += s.Failing
		if s.InDoubt > 0 {
			inDoubt = append(inDoubt, n.Name)
		}
	}
	if text := sum.Summary(); text != "" {
		add(healthy, "sessions: %s", text)
	}
	if len(inDoubt) > 0 {
		const label = "possibly lost on: "
		add(troubled, "%s%s", label, fit(inDoubt, width-len(label)))
	}
}

// rolesCell returns the column ROLES of fold top, or "" for a fold without elections, sessions and reconcilers.
func rolesCell(s *runtime.Status) string {
	names := map[string][]string{}
	for _, e := range s.Elections {
		names[e.Role] = append(names[e.Role], sessions.ElectionLabel(e.Name))
	}
	var parts []string
	for _, role := range []string{sessions.Leader, sessions.Unfit, sessions.Standby} {
		if len(names[role]) > 0 {
			parts = append(parts, role+": "+fit(names[role], 20))
		}
	}
	if slices.ContainsFunc(s.Elections, func(e runtime.ElectionStatus) bool { return !e.HasLeader }) {
		parts = append(parts, "no leader")
	}
	if open := s.Sessions.Held + s.Sessions.InDoubt; open > 0 {
		parts = append(parts, fmt.Sprintf("sessions: %d of %d held", s.Sessions.Held, open))
	}
	for _, r := range s.Reconcilers {
		part := "reconciles " + r.Table
		if r.Failing > 0 {
			part += fmt.Sprintf(", %d failing", r.Failing)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}
