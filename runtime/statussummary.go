package runtime

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/follow/condition"
)

// This file describes a node's work to an operator, for the page, fold status and fold top.

// Summary says in one line what a node does in an election.
func (e ElectionStatus) Summary() string {
	leader := "no leader is known"
	if e.HasLeader {
		leader = "another node leads"
	}
	switch e.Role {
	case sessions.Leader:
		return "this node leads"
	case sessions.Unfit:
		return leader + "; this node can't campaign: " + firstLine(e.Reason)
	}
	return leader + "; this node stands by"
}

// Summary describes sessions in one line. It returns "" if there is nothing to report.
func (s SessionStatus) Summary() string {
	if s == (SessionStatus{}) {
		return ""
	}
	text := fmt.Sprintf("%d held", s.Held)
	if s.InDoubt > 0 {
		text += fmt.Sprintf(", %d possibly lost", s.InDoubt)
	}
	if s.Waiting > 0 {
		text += fmt.Sprintf(", %d waiting for a name", s.Waiting)
	}
	if s.Failing > 0 {
		text += fmt.Sprintf(", %d failing to register", s.Failing)
	}
	return text + fmt.Sprintf("; rows: %d, losses: %d", s.Rows, s.Losses)
}

// Summary describes a failure in one line.
func (f ReconcileFailure) Summary() string {
	return condition.FailedCall(f.Key, f.Attempts, f.Error)
}

// Summary says in one line what a table's Reconcile does.
func (r ReconcileStatus) Summary(now time.Time) string {
	text := fmt.Sprintf("%d queued, %d running, %d failing", r.Queued, r.Running, r.Failing)
	switch {
	case r.Loading:
		text += "; waiting for the node to catch up"
	case !r.FirstPassDone:
		text += "; in the first pass"
	}
	if !r.BusySince.IsZero() {
		text += "; working on " + condition.LongCall(r.BusyKey, now.Sub(r.BusySince))
	}
	return text
}
