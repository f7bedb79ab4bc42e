package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// Ending is the state of a life after its last event, when nobody writes any more.
type Ending struct {
	Buckets Buckets
	// Watched has the rows of the bucket edge according to a plain watcher.
	Watched []record.Row
	// Nodes has each node that lives.
	Nodes []record.State
	// Fleets has the nodes that fold top shows for each bucket.
	Fleets map[string][]Member
	// Leaders names the nodes that believe that they lead, and have proved it with a write.
	Leaders []string
}

// Member is a node in the output of fold top --bucket --json.
type Member struct {
	Name               string
	Missing, Duplicate bool
	Problems           []string
	FailingKeys        []string `json:"failing_keys"`
}

// Faults describes what is not as it must be in the end.
func (e Ending) Faults() (faults []string) {
	if len(e.Leaders) != 1 {
		faults = append(faults, fmt.Sprintf("%d leaders work: %v", len(e.Leaders), e.Leaders))
	}
	if d := difference(e.Buckets[record.Edge], nil, e.Watched); d != "" {
		faults = append(faults, "the plain watcher differs from the bucket: "+d)
	}
	for _, n := range e.Nodes {
		for _, bucket := range record.Buckets {
			var scope record.Scope
			rows := n.Rows[bucket]
			if bucket == record.Edge {
				scope, rows = n.Scope, slices.Concat(rows, n.Pairs.Tables)
			}
			if d := difference(e.Buckets[bucket], scope, rows); d != "" {
				faults = append(faults, fmt.Sprintf("%s differs from the bucket %s: %s", n.Process, bucket, d))
			}
		}
		if d := difference(e.Buckets[record.Edge], n.Scope, slices.Concat(n.Hooked, n.Pairs.Tables)); d != "" {
			faults = append(faults, fmt.Sprintf("the hooks of %s differ from the bucket: %s", n.Process, d))
		}
	}
	faults = append(faults, e.followFaults()...)
	return slices.Concat(faults, e.copyFaults(), e.ownerFaults(), e.nameFaults(), e.electionFaults(), e.fleetFaults(), e.auditFaults())
}

// difference describes one way in which rows differ from the part of a bucket that is in scope, or returns "".
func difference(bucket map[string]record.Row, scope record.Scope, rows []record.Row) string {
	has := map[string]bool{}
	for _, row := range rows {
		has[row.Key] = true
		switch want, ok := bucket[row.Key]; {
		case !ok || !scope.Has(row.Key):
			return fmt.Sprintf("%s at revision %d is one too many", row.Key, row.Rev)
		case row.Rev != want.Rev || row.Stamp != want.Stamp:
			return fmt.Sprintf("%s is %q at revision %d, not %q at %d", row.Key, row.Stamp, row.Rev, want.Stamp, want.Rev)
		}
	}
	for key, want := range bucket {
		if scope.Has(key) && !has[key] {
			return fmt.Sprintf("%s at revision %d is missing", key, want.Rev)
		}
	}
	return ""
}

// copyFaults checks that each node's derived values and lists, and what its Reconcile has done, equal its rows.
func (e Ending) copyFaults() (faults []string) {
	for _, n := range e.Nodes {
		stamps := map[string]string{}
		for _, row := range n.Rows[record.Edge] {
			stamps[row.Key] = row.Stamp
		}
		if !maps.Equal(n.Derived, stamps) {
			faults = append(faults, fmt.Sprintf("the %d derived values of %s differ from its %d rows", len(n.Derived), n.Process, len(stamps)))
		}
		for _, list := range [][]record.Row{n.ListedByKey, n.ListedByIndex} {
			listed := map[string]string{}
			for _, row := range list {
				listed[row.Key] = row.Stamp
			}
			if len(list) != len(stamps) || !maps.Equal(listed, stamps) {
				const format = "the %d listed rows of %s differ from its %d rows"
				faults = append(faults, fmt.Sprintf(format, len(list), n.Process, len(stamps)))
			}
		}
		if !maps.Equal(n.Reconciled, stamps) {
			faults = append(faults, fmt.Sprintf("the %d reconciled keys of %s differ from its %d rows", len(n.Reconciled), n.Process, len(stamps)))
		}
		if n.Overlaps > 0 {
			faults = append(faults, fmt.Sprintf("%s has worked on a key twice at once, %d times", n.Process, n.Overlaps))
		}
	}
	return faults
}

// ownerFaults checks that the bucket tunnels has the rows of the live sessions, and no others.
func (e Ending) ownerFaults() (faults []string) {
	tunnels, live := e.Buckets[record.Tunnels], map[string]bool{record.NameKey: true}
	for _, n := range e.Nodes {
		for id := 0; n.Owner && id < record.RowsPerOwner; id++ {
			key := fmt.Sprintf("tunnel.%s.%d", n.Process, id)
			live[key] = true
			if row, ok := tunnels[key]; !ok {
				faults = append(faults, fmt.Sprintf("the live owner %s lacks its row %s", n.Process, key))
			} else if row.Stamp != n.Session {
				faults = append(faults, fmt.Sprintf("%s belongs to session %q, and its owner has %q", key, row.Stamp, n.Session))
			}
		}
	}
	for key := range tunnels {
		if !live[key] {
			faults = append(faults, fmt.Sprintf("the row %s of a dead owner is left", key))
		}
	}
	return faults
}

// nameFaults checks that one node has the name, and that the bucket agrees.
func (e Ending) nameFaults() []string {
	var sessions []string
	for _, n := range e.Nodes {
		if n.NameSession != "" {
			sessions = append(sessions, n.NameSession)
		}
	}
	if stored := e.Buckets[record.Tunnels][record.NameKey].Stamp; !slices.Equal(sessions, []string{stored}) {
		return []string{fmt.Sprintf("the sessions %q have the name, and the bucket has %q", sessions, stored)}
	}
	return nil
}

// electionFaults checks that one node leads the election by name.
func (e Ending) electionFaults() []string {
	var elected []string
	for _, n := range e.Nodes {
		if n.Elected {
			elected = append(elected, n.Process)
		}
	}
	if len(elected) != 1 {
		return []string{fmt.Sprintf("%d nodes lead the election by name: %v", len(elected), elected)}
	}
	return nil
}

// pendingAudit is a true problem on a node whose audits an outage has failed. The next one may be minutes away.
const pendingAudit = "FoldAuditPending"

// tooSmall is what the registry's cleaners show for an hour once its markers have outgrown it, which they are meant to do.
const tooSmall = "FoldSideFailing: size"

// diskLow is what every node shows on a machine whose own disk is nearly full.
const diskLow = "FoldDiskLow"

// auditFaults checks that each pending audit is of the kind that is normal after an absence.
func (e Ending) auditFaults() (faults []string) {
	for _, n := range e.Nodes {
		for bucket, audit := range n.Audits {
			if audit.Unproven || strings.Contains(audit.Reasons, "listing") {
				faults = append(faults, fmt.Sprintf("%s doubts its rows of %s: %+v", n.Process, bucket, audit))
			}
		}
	}
	return faults
}

// fleetFaults checks that fold top shows each live node, and no problem but those that the events leave behind.
func (e Ending) fleetFaults() (faults []string) {
	for _, bucket := range record.Fleets {
		shown := map[string]bool{}
		for _, m := range e.Fleets[bucket] {
			shown[m.Name] = true
			problems := slices.DeleteFunc(slices.Clone(m.Problems), func(p string) bool { return e.leftBehind(p, bucket, m.Name) })
			if m.Missing {
				problems = append(problems, "missing")
			}
			if m.Duplicate {
				problems = append(problems, "duplicate")
			}
			if len(problems) > 0 {
				faults = append(faults, fmt.Sprintf("fold top --bucket %s shows %s: %s", bucket, m.Name, strings.Join(problems, ", ")))
			}
		}
		for _, n := range e.Nodes {
			if !shown[n.Node] {
				faults = append(faults, fmt.Sprintf("fold top --bucket %s does not show %s", bucket, n.Node))
			}
		}
	}
	return faults
}

// leftBehind reports whether a node rightly shows a problem after the last event.
func (e Ending) leftBehind(problem, bucket, node string) bool {
	if problem == diskLow {
		return true
	}
	if problem == pendingAudit {
		return slices.ContainsFunc(e.Nodes, func(n record.State) bool { return n.Node == node && n.Audits[bucket].Failed })
	}
	return problem == tooSmall && bucket == record.Tunnels
}
