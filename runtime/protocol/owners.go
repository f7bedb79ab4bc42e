package protocol

// Silence measures how long a heartbeat has stayed the same, on the observer's own clock. The zero value has seen nothing;
// an observer goes back to it whenever a request fails.
type Silence struct {
	Counting bool
	// Beat identifies the last heartbeat seen.
	Beat uint64
	// For is in nanoseconds.
	For int64
}

// CountSilence returns s after the observer has reached the log again, elapsed nanoseconds after the last time. A gap of more
// than a third of the TTL may have been an outage that stopped the heartbeats too, so the count starts over.
func CountSilence(s Silence, beat uint64, elapsed, ttl int64) Silence {
	if !s.Counting || beat != s.Beat || elapsed > ttl/3 {
		return Silence{Counting: true, Beat: beat}
	}
	s.For += elapsed
	return s
}

// SessionStep is the result of PlanSession.
type SessionStep uint8

const (
	// SessionWaits leaves the session and its rows alone.
	SessionWaits SessionStep = iota
	// SessionReads reads the session's key. That a watch has not delivered it does not show that it is absent.
	SessionReads
	// SessionEnds marks the session as ended, on condition that its heartbeat is still Silence.Beat. Either that write or the
	// owner's next heartbeat fails.
	SessionEnds
	// SessionSweeps deletes the session's rows, each on condition of the revision that named the session.
	SessionSweeps
)

// SessionSeen is a cleaner's view of a session that has rows. It may be stale.
type SessionSeen struct {
	// Known is true once the cleaner has a message of the session's key, or has read that there is none. Silence counts from then.
	Known bool
	// Ended is true if the log has stored the session's end.
	Ended   bool
	Silence Silence
	// TTL is in nanoseconds.
	TTL int64
}

// PlanSession returns a cleaner's next step. A session without a key is silent like any other, so that its owner has time to
// replace it.
func PlanSession(s SessionSeen) SessionStep {
	switch {
	case !s.Known:
		return SessionReads
	case s.Ended:
		return SessionSweeps
	case s.Silence.For >= s.TTL:
		return SessionEnds
	}
	return SessionWaits
}

// SessionRenews reports whether an owner that has read its session's record may write a heartbeat over it. Otherwise the
// session is lost for good: a record that is absent may have been that of its end.
func SessionRenews(present, ended bool) bool { return present && !ended }

// TermSeen is a candidate's view of the fence. It may be stale.
type TermSeen struct {
	// Mine is true if the token is one that this campaign sent, and Vacant if there is none or its leader has resigned.
	Mine, Vacant bool
	// Held is true if an operator has installed the token that suspends the election.
	Held    bool
	Silence Silence
	// TTL is in nanoseconds.
	TTL int64
}

// TermStep is the result of PlanTerm.
type TermStep uint8

const (
	// TermWaits reads the fence again later.
	TermWaits TermStep = iota
	// TermClaims sends a token that was never sent before, to be installed if TermInstalls allows it.
	TermClaims
	// TermLeads ends the campaign.
	TermLeads
)

// PlanTerm returns a candidate's next step. The clock decides only when a term is claimed. A candidate leads once it has read
// its own token, so it does not matter whether the reply to the claim arrived.
func PlanTerm(s TermSeen) TermStep {
	switch {
	case s.Mine:
		return TermLeads
	case s.Held:
		return TermWaits
	case s.Vacant, s.Silence.For >= s.TTL:
		return TermClaims
	}
	return TermWaits
}

// TermInstalls reports whether a claim replaces the fence. after is the number of the fence that the candidate read, and
// current that of the installed one; 0 is none. Each term therefore has one successor, and a claim that comes late changes
// nothing. For a bucket the numbers are revisions of the fence record, and JetStream compares them.
func TermInstalls(after, current uint64) bool { return after == current }
