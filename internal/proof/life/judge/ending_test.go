package judge

import (
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// goodEnding has one node with a scope, which owns rows and leads.
func goodEnding() Ending {
	item := record.Row{Key: busyKey, Rev: 7, Stamp: "last"}
	tunnels := []record.Row{{Key: "tunnel.n-1.0", Rev: 1, Stamp: "live"}, {Key: "tunnel.n-1.1", Rev: 2, Stamp: "live"}}
	name := record.Row{Key: record.NameKey, Rev: 3, Stamp: "first"}
	return Ending{
		Buckets: Buckets{
			record.Edge:    {item.Key: item, record.OutsideKey: {Key: record.OutsideKey, Rev: 1}},
			record.Tunnels: {tunnels[0].Key: tunnels[0], tunnels[1].Key: tunnels[1], name.Key: name},
		},
		Watched: []record.Row{item, {Key: record.OutsideKey, Rev: 1}},
		Nodes: []record.State{{
			Node: "n", Process: "n-1", Scope: record.NarrowScope, Owner: true, Session: "live", NameSession: "first", Elected: true,
			Rows:   map[string][]record.Row{record.Edge: {item}, record.Tunnels: append(tunnels, name)},
			Hooked: []record.Row{item},

			ListedByKey:   []record.Row{item},
			ListedByIndex: []record.Row{item},

			Derived:    map[string]string{item.Key: item.Stamp},
			Reconciled: map[string]string{item.Key: item.Stamp},
			Audits:     map[string]record.Audit{record.Edge: {Reasons: "markers", Failed: true}},
		}},
		Fleets: map[string][]Member{
			record.Edge:    {{Name: "n", Problems: []string{pendingAudit, diskLow}}},
			record.Tunnels: {{Name: "n"}},
		},
		Leaders: []string{"n"},
	}
}

func TestAGoodEndingHasNoFaults(t *testing.T) {
	if faults := goodEnding().Faults(); len(faults) > 0 {
		t.Errorf("faults: %q", faults)
	}
}

func TestBadEndingsAreFound(t *testing.T) {
	for want, spoil := range map[string]func(*Ending){
		"0 leaders work":            func(e *Ending) { e.Leaders = nil },
		"the plain watcher differs": func(e *Ending) { e.Watched = nil },
		"shows n: FoldAuditPending": func(e *Ending) { e.Nodes[0].Audits[record.Edge] = record.Audit{Reasons: "markers"} },
		"0 nodes lead":              func(e *Ending) { e.Nodes[0].Elected = false },
		"2 nodes lead":              func(e *Ending) { e.Nodes = append(e.Nodes, e.Nodes[0]) },
		"[] have the name":          func(e *Ending) { e.Nodes[0].NameSession = "" },
		`["second"] have the name`:  func(e *Ending) { e.Nodes[0].NameSession = "second" },
		"2 leaders work":            func(e *Ending) { e.Leaders = []string{"n", "m"} },
		`at revision 6, not "last"`: func(e *Ending) { e.Nodes[0].Rows[record.Edge][0].Rev-- },
		"at revision 7 is missing":  func(e *Ending) { e.Nodes[0].Rows[record.Edge] = nil },
		"7 is one too many":         func(e *Ending) { delete(e.Buckets[record.Edge], busyKey) },
		"1 is one too many":         func(e *Ending) { e.Nodes[0].Rows[record.Edge][0] = e.Buckets[record.Edge][record.OutsideKey] },
		"the hooks of n-1 differ":   func(e *Ending) { e.Nodes[0].Hooked = nil },
		"the map of n-1 differs":    func(e *Ending) { e.Nodes[0].Pairs.Map = []record.Row{{Key: record.StillKey}} },
		"derived values of n-1":     func(e *Ending) { e.Nodes[0].Derived[busyKey] = "earlier" },
		"reconciled keys of n-1":    func(e *Ending) { e.Nodes[0].Reconciled["item.gone.0"] = "" },
		"listed rows of n-1":        func(e *Ending) { e.Nodes[0].ListedByIndex = nil },
		"twice at once":             func(e *Ending) { e.Nodes[0].Overlaps = 1 },
		"lacks its row":             func(e *Ending) { delete(e.Buckets[record.Tunnels], "tunnel.n-1.1") },
		`its owner has "next"`:      func(e *Ending) { e.Nodes[0].Session = "next" },
		"of a dead owner is left":   func(e *Ending) { e.Buckets[record.Tunnels]["tunnel.dead.0"] = record.Row{} },
		"shows n: FoldBehind":       func(e *Ending) { e.Fleets[record.Edge][0].Problems = []string{"FoldBehind"} },
		"Unproven:true":             func(e *Ending) { e.Nodes[0].Audits[record.Edge] = record.Audit{Unproven: true} },
		"Reasons:listing":           func(e *Ending) { e.Nodes[0].Audits[record.Edge] = record.Audit{Reasons: "listing"} },
		"shows n: missing":          func(e *Ending) { e.Fleets[record.Tunnels][0].Missing = true },
		"shows n: duplicate":        func(e *Ending) { e.Fleets[record.Tunnels][0].Duplicate = true },
		"does not show n":           func(e *Ending) { e.Fleets[record.Tunnels] = nil },
	} {
		e := goodEnding()
		spoil(&e)
		if faults := e.Faults(); !slices.ContainsFunc(faults, func(fault string) bool { return strings.Contains(fault, want) }) {
			t.Errorf("no fault has %q: %q", want, faults)
		}
	}
}
