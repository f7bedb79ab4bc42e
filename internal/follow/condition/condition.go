// Package condition has the types of the table that decides what a node may do in its present state.
//
// The rows are in runtime/conditions.go, since they test a fold's Status. Code that needs a fit node does not look at the status
// itself. It asks Fold.Barred or Status.Barred for the first condition that bars its duty.
package condition

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// Duty names work that only a fit node may do. Duties combine with |.
type Duty uint16

const (
	// Live lets the node pass the liveness probe. Only what a restart cures may bar it.
	Live Duty = 1 << iota
	// Ready lets the node pass the readiness probe that accepts old rows.
	Ready
	// StrictlyReady lets the node pass Status.Ready.
	StrictlyReady
	// Lead lets the node campaign and keep a term.
	Lead
	// Reconcile lets the node call the function of Reconcile.
	Reconcile
	// TrustRows lets the node assume that its rows match the bucket. Reconcile needs that for its first pass and for removing orphans.
	// A session needs it to check its rows without asking the server.
	TrustRows
	// TakeName lets the node create a row that a session does not own yet.
	TakeName
	// Clean lets the node hold a cleaner's lease. A cleaner has watches of its own, so it does not need a fold that applies updates.
	Clean
	// Export lets the node publish artifacts for the other nodes.
	Export
	// ReplaceStore lets the node remove the stores that overlapping processes have left.
	ReplaceStore
	// ConfirmWait lets the node tell a wait that it serves a write.
	ConfirmWait
	// BeginExport lets the node begin an export round. Unlike Export it needs a watch, so a short outage ends no round.
	BeginExport
	// KeepTerm lets a leader keep its term, which also needs Lead. What bars only this does not keep a candidate from trying.
	KeepTerm
)

// Impaired is the alert of the conditions that have none of their own. Its rule reads the gauge fold_condition.
const Impaired = "FoldImpaired"

// Row describes a condition.
type Row struct {
	// Name is the label of its series in fold_condition.
	Name string
	// Short says what it means in a few words, which may leave the node.
	Short string
	// Alert is empty if the condition is a normal step, or another one reports its cause.
	Alert string
	Bars  Duty
	// Patience is how long a leader keeps its term, since the condition often passes. If it is not 0, it is raised to the TTL.
	Patience time.Duration
	// Delays is true if it holds up updates. One such condition causes the next, so an operator sees only the first.
	Delays bool
}

// Finding is one instance of a condition, such as one table's. Text and Hint may quote an error or a path, so they stay on the node.
type Finding struct {
	Text, Hint string
	// Detail may leave the node.
	Detail string
	// Since is when it began, or zero if that is not known.
	Since time.Time
	// PatienceFrom is when the row's Patience began to run. If it is zero, that is when the leader was last found fit.
	PatienceFrom time.Time
}

// State is a condition on one node. It holds if it has findings.
type State struct {
	Row
	Findings []Finding
}

// Bar is the reason why a node may not do a duty.
type Bar struct {
	Row
	Finding Finding
}

func (b *Bar) Error() string { return b.Short + ": " + b.Finding.Text }

// Hint returns advice for the operator, or "".
func (b *Bar) Hint() string { return b.Finding.Hint }

// Audit says what the reasons of Status.Owed mean for the rows.
func Audit(reasons string) string {
	return strings.NewReplacer("+", "; ",
		kv.AuditIdentity.String(),
		"rows may be outdated: the node could not confirm that the bucket is the one that it followed before",
		kv.AuditMarkers.String(),
		"deleted rows may remain: the bucket may have removed a delete before this node read it",
		kv.AuditListing.String(), "rows may be missing: the bucket may have evicted them before this node read them",
	).Replace(reasons)
}

// DiskLow reports whether a file system is nearly full, by the limits of the alert rule. total is 0 if it is not known.
func DiskLow(free, total uint64) bool { return total > 0 && free < max(512<<20, total/20) }

func callName(key string) string { return cmp.Or(key, "AfterFirstPass") }

// LongCall describes a running call of Reconcile. key is "" for AfterFirstPass.
func LongCall(key string, running time.Duration) string {
	return fmt.Sprintf("%s for %s", callName(key), running.Round(time.Second))
}

// FailedCall describes a failed call of Reconcile in one line.
func FailedCall(key string, attempt int, err string) string {
	line, _, _ := strings.Cut(err, "\n")
	return fmt.Sprintf("%s, attempt %d: %s", callName(key), attempt, line)
}
