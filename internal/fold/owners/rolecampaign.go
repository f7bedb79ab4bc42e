package owners

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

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
