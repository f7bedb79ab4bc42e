package fold

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/condition"
	"github.com/typedfold/fold/internal/fold/owners"
)

// ElectionStatus describes an election in which this node is a candidate. Its counts start when the node becomes one.
type ElectionStatus struct {
	// Name is the one given to Elect, or "" for Lead and Campaign.
	Name string `json:"name"`
	// Role is "leader", "standby", or "unfit" if the node can't campaign. Reason then says why.
	Role   string `json:"role"`
	Reason string `json:"reason,omitempty"`
	// HasLeader is true if this node leads, or has seen a leader's heartbeat within one and a half TTLs. VacantSince is
	// when that ceased to be so. A node that can't reach NATS knows of no leader.
	HasLeader   bool      `json:"has_leader"`
	VacantSince time.Time `json:"vacant_since,omitzero"`
	// Terms counts the terms that this node has won, and WorkFailures those in which its work failed.
	Terms        uint64 `json:"terms"`
	WorkFailures uint64 `json:"work_failures,omitempty"`
	// WorkError and WorkFailedAt describe the last failure.
	WorkError    string    `json:"work_error,omitempty"`
	WorkFailedAt time.Time `json:"work_failed_at,omitzero"`
	// WorkOverdueSince is set while the work of an ended term has not returned in time: within the TTL, and at least 20 s.
	WorkOverdueSince time.Time `json:"work_overdue_since,omitzero"`
}

// SessionStatus is the sum of a node's sessions.
type SessionStatus struct {
	// Held counts the sessions whose Context has not ended. InDoubt counts the others: they may be lost, or have not
	// reached NATS yet.
	Held    int `json:"held"`
	InDoubt int `json:"in_doubt"`
	// Rows is the number of rows that they have written and may still own.
	Rows int `json:"rows"`
	// Losses is how often a session has had to take a new ID since Start.
	Losses uint64 `json:"losses"`
	// Waiting counts the sessions whose function to register or restore rows returned [ErrTaken] at its last call.
	Waiting int `json:"waiting,omitempty"`
	// Failing counts those whose function returned another error. Error is that of one.
	Failing int    `json:"failing,omitempty"`
	Error   string `json:"error,omitempty"`
}

// statusText returns the text of an error, which may be nil.
func statusText(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprint(err)
}

// elections returns the elections as their campaigns have recorded them.
func (f *Fold) elections() (all []ElectionStatus) {
	for _, e := range f.roles.Elections() {
		all = append(all, ElectionStatus{
			Name: e.Name, Role: e.Role(), Reason: statusText(e.Unfit),
			HasLeader: e.VacantSince.IsZero(), VacantSince: e.VacantSince, WorkOverdueSince: e.OverdueSince,
			Terms: e.Terms, WorkFailures: e.Failures, WorkError: statusText(e.WorkErr), WorkFailedAt: e.FailedAt,
		})
	}
	return all
}

// addRoles completes s.Elections, and sets s.Sessions.
func (f *Fold) addRoles(s *Status) {
	for i := range s.Elections {
		e := &s.Elections[i]
		if bar := s.Barred(condition.Lead); bar != nil && e.Role != owners.Leader { // the campaign asks only when its claim is due
			e.Role, e.Reason = owners.Unfit, bar.Finding.Text
		}
	}
	sum := f.roles.Sessions()
	s.Sessions = SessionStatus{
		Held: sum.Held, InDoubt: sum.Open - sum.Held, Rows: sum.Rows, Losses: sum.Losses,
		Waiting: sum.Waiting, Failing: sum.Failing, Error: statusText(sum.Err),
	}
}
