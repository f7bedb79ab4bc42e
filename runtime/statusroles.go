package fold

import (
	"errors"
	"time"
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

// cannotApply returns why the fold applies no updates, or "".
func (s *Status) cannotApply() string {
	switch {
	case s.Error != "":
		return s.Error
	case s.Stuck != nil:
		return s.Stuck.String()
	case s.Failures > 0:
		return s.FlushError
	}
	return s.WatchError
}

// addRoles sets s.Elections and s.Sessions. The other fields must be set.
func (f *Fold) addRoles(s *Status) {
	text := func(err error) string {
		if err == nil {
			return ""
		}
		return withoutValue(err)
	}
	for _, e := range f.roles.Elections() {
		if why := s.cannotApply(); why != "" && !e.Leads { // the campaign finds that out only when its claim is due
			e.Unfit = errors.New(why)
		}
		s.Elections = append(s.Elections, ElectionStatus{
			Name: e.Name, Role: e.Role(), Reason: text(e.Unfit),
			HasLeader: e.VacantSince.IsZero(), VacantSince: e.VacantSince,
			Terms: e.Terms, WorkFailures: e.Failures, WorkError: text(e.WorkErr), WorkFailedAt: e.FailedAt,
		})
	}
	sum := f.roles.Sessions()
	s.Sessions = SessionStatus{
		Held: sum.Held, InDoubt: sum.Open - sum.Held, Rows: sum.Rows, Losses: sum.Losses,
		Waiting: sum.Waiting, Failing: sum.Failing, Error: text(sum.Err),
	}
}
