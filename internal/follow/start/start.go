// Package start decides how far a fold's start has come, and when Open returns. It has no clock and does no I/O.
//
// A fold that resumes from a store has rows at once, but they may be stale:
//
//	Loading ───────────────────────────────┐
//	CatchingUp ─┬──────────────────────────┼─► CaughtUp
//	            ├─► Refused ─┬─────────────┤
//	            └────────────┴─► Stale ────┘
//
// No stage is entered twice, since an outage would otherwise take every node out of service at once. A refused fold
// stays unready: a refusal is no outage, and a rollout with wrong credentials must not replace the nodes that work.
package start

import (
	"errors"
	"fmt"
	"time"
)

// Stage describes the progress of a start. A fold is ready when it is Stale or CaughtUp.
type Stage uint8

// The stages, in the order in which a start can pass them.
const (
	Loading    Stage = iota // the store has never had all of the bucket's rows
	CatchingUp              // it has, and the fold is fetching what it missed
	Refused                 // the server refuses the login or the watch
	Stale                   // the fold can't catch up, and serves the stored rows
	CaughtUp
)

// The limits count ticks instead of wall-clock time, so they don't run out while the process is suspended or throttled.
const (
	// TickEvery sets the interval between two Tick events.
	TickEvery = 50 * time.Millisecond
	// BacklogLimit is how long Open waits for a backlog.
	BacklogLimit = 5 * time.Second
	// TroubleLimit is how long it waits for one call of the user's code, or for a watch that keeps failing.
	TroubleLimit = time.Second
	// Patience is how long a fold that is catching up may make no progress.
	Patience = 5 * time.Second
	// BusyPatience replaces it during work that shows no progress for longer, such as a large value on a slow link.
	BusyPatience = 30 * time.Second
	// OutageLimit is how long a new node that may start empty waits for NATS. A server takes 2 s to show that it can't
	// check a login.
	OutageLimit = 3 * time.Second
	// RebuildPatience is how long a projection rebuilds before it serves its old rows.
	RebuildPatience = 250 * time.Millisecond
)

// ErrSlowCall ends the wait of Open, since the call may be waiting for Open.
var ErrSlowCall = fmt.Errorf("a hook or a callback has run for %v, and may be waiting for Open", TroubleLimit)

var (
	errNoProgress = errors.New("the node makes no progress")
	errNeedsAudit = errors.New("rows of ended sessions may remain until an audit has run")
)

// State is the state of a start. Set Stage to Loading or CatchingUp, and change it only with Step.
type State struct {
	Stage Stage
	// Waiting is true while Open waits, and Returned afterwards. Why is then nil if the fold had caught up.
	Waiting, Returned bool
	Why               error

	last                   Report
	listed, needed         bool
	refusing               bool // the server's latest answer was a refusal
	idle, waited, troubled time.Duration
}

// An Event is one of the types below.
type Event interface{ apply(s *State) }

// Listed says that a watch has delivered its backlog, and that the rows which expired meanwhile are gone.
type Listed struct{}

// Applied gives the settled revision after a commit, and the one at which the latest watch has caught up. Checked is
// lower than Settled while a gap may hide a delete.
type Applied struct{ Settled, Checked, Goal uint64 }

// Report is the follower's condition after a step of its loop.
type Report struct {
	// Refusal means that the server has refused the last request, and Answer that it has given any other answer.
	Refusal, Answer bool
	// Repairing means that a repair runs, and Rebuilding that this is a projection's rebuild of its rows.
	Repairing, Rebuilding bool
	// Auditing means that only an audit keeps the fold from having caught up, once it is listed.
	Auditing bool
	// Head is the log's highest known revision.
	Head uint64
	// Blocked is a watch error that lasts until someone acts, and Commit the error of a commit that is being retried.
	Blocked, Commit error
	// Stopped means that the follower applies nothing, because of Err.
	Stopped bool
	Err     error
}

// Tick says that TickEvery has passed.
type Tick struct {
	// Progress means that the fold has come closer to the log, or waits for other folds that do.
	Progress bool
	// Busy means that a watch is open, or that a hook, a commit or a repair runs.
	Busy bool
	// InUserCode is how long the running hook or callback has taken.
	InUserCode time.Duration
	// Trouble is a failure that is being retried.
	Trouble error
}

// Wait begins the wait of Open, unless it has waited before. Needed means that the program can't start on the stored
// rows, so the wait has no time limit while the fold makes progress.
type Wait struct{ Needed bool }

// GiveUp ends the wait, because its context has ended or the server does not answer.
type GiveUp struct{ Err error }

func (Listed) apply(s *State) { s.listed = true }

func (e Applied) apply(s *State) {
	// Only a stored row can have lost its delete in a gap.
	if s.listed && e.Settled >= e.Goal && (s.Stage == Loading || e.Checked >= e.Goal) {
		s.Stage = CaughtUp
	}
}

func (e Report) apply(s *State) {
	s.last = e
	s.refusing = e.Refusal || s.refusing && !e.Answer // an outage does not end a refusal
	if e.Stopped && s.pending() {
		s.Stage = Stale
	}
}

func (e Tick) apply(s *State) {
	s.idle += TickEvery
	patience := Patience
	switch {
	case s.last.Rebuilding:
		patience = RebuildPatience
	case e.Progress:
		s.idle = 0
	case e.Busy:
		patience = BusyPatience
	}
	switch {
	case !s.pending() || s.idle < patience:
	case s.refusing:
		s.Stage, s.idle = Refused, 0
	default:
		s.Stage = Stale
	}

	if !s.Waiting {
		return
	}
	s.waited, s.troubled = s.waited+TickEvery, s.troubled+TickEvery
	if e.Trouble == nil {
		s.troubled = 0
	}
	switch {
	case e.InUserCode >= TroubleLimit:
		s.end(ErrSlowCall)
	case s.needed:
	case s.troubled >= TroubleLimit:
		s.end(e.Trouble)
	case s.waited < BacklogLimit:
	case s.last.Repairing:
		s.end(fmt.Errorf("a repair takes more than %v", BacklogLimit))
	case s.last.Head == 0:
		s.end(fmt.Errorf("the watch takes more than %v to open", BacklogLimit))
	default:
		s.end(fmt.Errorf("the backlog takes more than %v; the newest revision is %d", BacklogLimit, s.last.Head))
	}
}

func (e Wait) apply(s *State) {
	if !s.Returned {
		s.Waiting, s.needed = true, e.Needed
	}
}

func (e GiveUp) apply(s *State) { s.end(e.Err) }

// Step returns the state after an event.
func (s State) Step(e Event) State {
	e.apply(&s)
	switch r := s.last; {
	case !s.Waiting:
	case s.Stage == CaughtUp:
		s.end(nil)
	case r.Stopped:
		s.end(fmt.Errorf("the node has stopped: %w", r.Err))
	case r.Blocked != nil:
		s.end(r.Blocked)
	case s.needed:
		if s.Stage == Stale || s.Stage == Refused {
			s.end(errNoProgress)
		}
	case r.Commit != nil: // the hook may need what Open returns
		s.end(r.Commit)
	case s.listed && r.Auditing:
		s.end(errNeedsAudit)
	}
	return s
}

// NeedsTicks reports whether the passing of time can change the state.
func (s State) NeedsTicks() bool {
	return s.Waiting || s.Stage == CatchingUp || s.Stage == Refused && !s.refusing
}

// pending reports whether a fold with stored rows is not ready yet.
func (s *State) pending() bool { return s.Stage == CatchingUp || s.Stage == Refused }

func (s *State) end(why error) {
	if s.Waiting {
		s.Waiting, s.Returned, s.Why = false, true, why
	}
}
