package bucket

import "time"

// This file decides what a refusal proves. As a partition heals, a deposed stream leader and its successor can both get
// a message, and both reply. The deposed one refuses it at once, from its stale copy, and the other one stores it.

// Attempts tracks the refused attempts of one call. The zero value means that none is or will be stored.
type Attempts struct {
	// Open is true if a refused attempt may be stored, now or later.
	Open bool
	// expected is the highest revision that an attempt expected, and creates is true if any expected no message.
	expected uint64
	creates  bool
	// clearAt is a later revision of the key, at which none was stored, or 0.
	clearAt uint64
	// mixed is true if attempts with different conditions may be stored.
	mixed bool
}

// supersededBy reports whether an attempt that expects a revision leaves no other condition to account for.
func (a Attempts) supersededBy(expected uint64) bool {
	return expected == a.expected || expected == a.clearAt && expected != 0
}

// Refused describes a stream leader's refusal of one attempt.
type Refused struct {
	// Expected is the highest revision that the attempt expected of a key. Creates is true if it expected no message.
	Expected uint64
	Creates  bool
	// Named is the key's revision according to the leader, or 0. Even a deposed leader names only committed ones.
	Named uint64
	// Deduplicates is true if the leader would have recognized an earlier attempt of the call by its ID.
	Deduplicates bool
}

// After returns the state after another refusal.
//
// A key never returns to an earlier revision, so a refusal that names a later one holds on every later leader. But an
// earlier attempt may be what moved the key, and a key can become absent again.
func (a Attempts) After(r Refused) Attempts {
	next := Attempts{Open: true, expected: max(r.Expected, a.expected), creates: r.Creates || a.Open && a.creates}
	next.mixed = a.Open && (a.mixed || !a.supersededBy(r.Expected))
	if r.Named <= next.expected || a.Open && !r.Deduplicates {
		return next
	}
	if !next.creates {
		return Attempts{}
	}
	next.clearAt = r.Named
	return next
}

// Resend describes the next attempt of a call.
type Resend struct {
	// Deduplicates is true if the leader would recognize an earlier attempt by its ID.
	Deduplicates bool
	// OnOwnKey is true if the call writes one key, on condition that the key is at revision Expected.
	OnOwnKey bool
	Expected uint64
}

// MayResend reports whether at most one of the attempts so far and the next one can be stored.
func (a Attempts) MayResend(r Resend) bool {
	return !a.Open || r.Deduplicates || r.OnOwnKey && a.supersededBy(r.Expected)
}

// Fate is the outcome of a call's attempts.
type Fate uint8

const (
	// FateUnknown means that an attempt may be stored, now or later.
	FateUnknown Fate = iota
	// FateStored means that one attempt is stored.
	FateStored
	// FateAbsent means that no attempt is stored, and that none will be.
	FateAbsent
)

// Evidence holds the results of a writer's checks since its last attempt.
type Evidence struct {
	// Own is true if a message with the call's ID was read, or was named by the leader as the original of a duplicate.
	Own bool
	// SoleLeader is true if no deposed leader existed between the first attempt and the last refusal.
	SoleLeader bool
	// Cancelled is true if a marker with the call's ID is stored. An attempt would be a duplicate of it.
	Cancelled bool
	// Rival is true if another call's message was read that directly follows the last attempt's expected revision.
	Rival bool
	// Current is true if the call writes one key on condition of its revision, and a read of that key is confirmed to
	// be no older than the last refusal. Revision is the result of that read, or 0 for no message. It proves nothing
	// if the key's messages are removed without a marker meanwhile.
	Current  bool
	Revision uint64
}

// Fate returns the outcome of the attempts. A stored one would have left the key at a revision that is later than the
// expected one, and than any that the leader named.
func (a Attempts) Fate(e Evidence) Fate {
	switch {
	case e.Own:
		return FateStored
	case !a.Open, e.SoleLeader, e.Cancelled, e.Rival && !a.mixed:
		return FateAbsent
	case e.Current && e.Revision < a.expected && !a.creates && !a.mixed:
		return FateAbsent
	case e.Current && e.Revision == a.clearAt && e.Revision != 0:
		return FateAbsent
	}
	return FateUnknown
}

// Span is the time from the sending of a request to the arrival of its reply.
type Span struct{ Began, Ended time.Time }

// Since returns the span of a request whose reply has just arrived.
func Since(began time.Time) Span { return Span{began, time.Now()} }

// Unanimity is a period in which all replicas of a stream followed one leader, so that no other could answer. The zero
// value is no period.
type Unanimity struct {
	leader       string
	since, until time.Time
}

// After returns the period after a report of the stream's state. leader identifies the leader and its term. It is ""
// unless that leader has just heard from every replica: one that is silent may be a deposed leader, or be elected.
func (u Unanimity) After(leader string, report Span) Unanimity {
	switch {
	case leader == "":
		return Unanimity{}
	case leader != u.leader:
		return Unanimity{leader: leader, since: report.Ended}
	case report.Began.After(u.until):
		u.until = report.Began
	}
	return u
}

// Holds reports whether all replicas followed the leader at the last report.
func (u Unanimity) Holds() bool { return u.leader != "" }

// Covers reports whether the period includes all of a span.
func (u Unanimity) Covers(s Span) bool {
	return u.Holds() && !s.Began.Before(u.since) && !u.until.Before(s.Ended)
}
