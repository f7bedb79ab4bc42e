package sessions

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Roles records the campaigns and sessions of one fold for its status. Nothing but the status depends on it.
// The zero value is ready, and it and its handles are safe for concurrent use.
type Roles struct {
	mu        sync.Mutex
	elections map[string]*electionRole
	sessions  []*SessionRole
	losses    uint64 // of all sessions, including closed ones
}

// These are the roles of a node in an election.
const (
	Leader  = "leader"
	Standby = "standby"
	Unfit   = "unfit"
)

// Role returns the node's role.
func (e Election) Role() string {
	switch {
	case e.Leads:
		return Leader
	case e.Unfit != nil:
		return Unfit
	}
	return Standby
}

// ElectionLabel returns the name under which an election is shown.
func ElectionLabel(name string) string {
	return cmp.Or(strings.ToValidUTF8(name, "\uFFFD"), "(fence)")
}

// electionRole is what the campaigns of one name share.
type electionRole struct {
	campaigns []*CampaignRole
	terms     uint64

	// beat is the last heartbeat that was read, and ledUntil the time until which it counts as evidence of a leader.
	beat     uint64
	hasRead  bool
	ledUntil time.Time

	failures uint64
	workErr  error
	failedAt time.Time
}

// CampaignRole is the handle of one candidate. The methods of a nil CampaignRole do nothing.
type CampaignRole struct {
	board    *Roles
	name     string
	election *electionRole
	term     context.Context // nil once its end is recorded
	unfit    error
	failed   error
	// While the work runs, grace is its time to return after termEnded. Otherwise it is 0.
	grace     time.Duration
	termEnded time.Time
}

// Campaign adds a candidate that stands by. The name of the bucket's fenced election is "".
func (b *Roles) Campaign(name string) *CampaignRole {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.elections == nil {
		b.elections = map[string]*electionRole{}
	}
	e := b.elections[name]
	if e == nil {
		e = &electionRole{ledUntil: time.Now()}
		b.elections[name] = e
	}
	c := &CampaignRole{board: b, name: name, election: e}
	e.campaigns = append(e.campaigns, c)
	return c
}

func (c *CampaignRole) update(f func(*electionRole)) {
	if c == nil {
		return
	}
	c.board.mu.Lock()
	defer c.board.mu.Unlock()
	f(c.election)
}

// Saw records a read of the election. led is false if it is vacant, suspended, or its leader has resigned. beat changes with
// each heartbeat, and ttl is the leader's. A leader counts until its heartbeat has not changed for one and a half TTLs.
func (c *CampaignRole) Saw(led bool, beat uint64, ttl time.Duration) {
	c.update(func(e *electionRole) {
		switch {
		case !led:
			e.vacate()
		case !e.hasRead || beat != e.beat:
			e.ledUntil = time.Now().Add(ttl + ttl/2)
		}
		e.beat, e.hasRead = beat, true
	})
}

func (e *electionRole) vacate() {
	if now := time.Now(); e.ledUntil.After(now) {
		e.ledUntil = now
	}
}

// Leads records that the candidate leads until term ends.
func (c *CampaignRole) Leads(term context.Context) {
	c.update(func(e *electionRole) {
		c.term = term
		e.terms++
	})
	context.AfterFunc(term, func() {
		c.update(func(e *electionRole) {
			e.ledUntil, e.hasRead = time.Now(), false
			if c.term != nil && c.term.Err() != nil {
				c.term, c.termEnded = nil, time.Now()
			}
		})
	})
}

// Works records that the leader's work runs until returned is called. That is due within grace of the term's end.
func (c *CampaignRole) Works(grace time.Duration) (returned func()) {
	c.update(func(*electionRole) { c.grace = grace })
	return func() { c.update(func(*electionRole) { c.grace = 0 }) }
}

var errOverdue = errors.New("the work of its last term has not returned")

// Unfit records why the node does not campaign, or nil once it does.
func (c *CampaignRole) Unfit(why error) { c.update(func(*electionRole) { c.unfit = why }) }

// Tried records the result of the candidate's latest attempt to read or claim.
func (c *CampaignRole) Tried(err error) { c.update(func(*electionRole) { c.failed = err }) }

// WorkFailed records that the leader's work has failed during its term.
func (c *CampaignRole) WorkFailed(err error) {
	c.update(func(e *electionRole) {
		e.workErr, e.failedAt = err, time.Now()
		e.failures++
	})
}

// Close removes the candidate. It may be repeated.
func (c *CampaignRole) Close() {
	c.update(func(e *electionRole) {
		e.campaigns = slices.DeleteFunc(e.campaigns, func(other *CampaignRole) bool { return other == c })
		if len(e.campaigns) == 0 && c.board.elections[c.name] == e {
			delete(c.board.elections, c.name)
		}
	})
}

// Election is the state of a node's campaigns of one name.
type Election struct {
	Name  string
	Leads bool
	// Unfit is set if none of them can campaign.
	Unfit error
	// VacantSince is zero if the node knows of a leader.
	VacantSince     time.Time
	Terms, Failures uint64
	WorkErr         error
	FailedAt        time.Time
	// OverdueSince is zero unless the work of an ended term should have returned.
	OverdueSince time.Time
}

// Elections returns the elections that have a candidate, in the order of their names.
func (b *Roles) Elections() (all []Election) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(b.elections)) {
		all = append(all, b.elections[name].state(name))
	}
	return all
}

func (e *electionRole) state(name string) Election {
	s := Election{Name: name, Terms: e.terms, Failures: e.failures, WorkErr: e.workErr, FailedAt: e.failedAt}
	fit, ledUntil := false, e.ledUntil
	for _, c := range e.campaigns {
		if c.term != nil {
			ledUntil = time.Now()
		}
		switch {
		case c.term != nil && c.term.Err() == nil:
			s.Leads, fit = true, true
		case c.term == nil && c.grace > 0 && time.Since(c.termEnded) > c.grace:
			s.Unfit, s.OverdueSince = errOverdue, c.termEnded.Add(c.grace)
		case c.unfit != nil:
			s.Unfit = c.unfit
		case c.failed != nil:
			s.Unfit = c.failed
		default:
			fit = true
		}
	}
	if fit {
		s.Unfit = nil
	}
	if !s.Leads && !ledUntil.After(time.Now()) {
		s.VacantSince = ledUntil
	}
	return s
}

// SessionRole is the handle of one session. The methods of a nil SessionRole do nothing.
type SessionRole struct {
	board   *Roles
	state   func() (held bool, rows int)
	err     error
	waiting bool
}

// Session adds a session. Sessions calls state without a lock of this package; it must not wait for the network.
func (b *Roles) Session(state func() (held bool, rows int)) *SessionRole {
	if b == nil {
		return nil
	}
	s := &SessionRole{board: b, state: state}
	s.update(func() { b.sessions = append(b.sessions, s) })
	return s
}

func (s *SessionRole) update(f func()) {
	if s == nil {
		return
	}
	s.board.mu.Lock()
	defer s.board.mu.Unlock()
	f()
}

// Lost records that the session has found its ID ended.
func (s *SessionRole) Lost() { s.update(func() { s.board.losses++ }) }

// Registered records the result of the latest call of the function that writes the session's rows.
func (s *SessionRole) Registered(err error) { s.update(func() { s.err, s.waiting = err, false }) }

// Waiting records that the latest call needs a row that another session owns. That is the normal state of a standby.
func (s *SessionRole) Waiting() { s.update(func() { s.err, s.waiting = nil, true }) }

// Close removes the session. It may be repeated.
func (s *SessionRole) Close() {
	s.update(func() {
		s.board.sessions = slices.DeleteFunc(s.board.sessions, func(other *SessionRole) bool { return other == s })
	})
}

// Sessions is the sum of a node's sessions.
type Sessions struct {
	Open, Held, Waiting, Rows int
	Losses                    uint64
	// Failing counts the sessions whose registration fails, and Err is the error of one.
	Failing int
	Err     error
}

// Sessions returns the sum of the sessions.
func (b *Roles) Sessions() Sessions {
	b.mu.Lock()
	open := slices.Clone(b.sessions)
	sum := Sessions{Open: len(open), Losses: b.losses}
	for _, s := range open {
		if s.waiting {
			sum.Waiting++
		}
		if s.err != nil {
			sum.Failing++
			sum.Err = s.err
		}
	}
	b.mu.Unlock()
	for _, s := range open {
		held, rows := s.state()
		sum.Rows += rows
		if held {
			sum.Held++
		}
	}
	return sum
}
