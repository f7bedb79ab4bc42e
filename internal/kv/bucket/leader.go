package bucket

import "time"

// This file decides from the reports of a stream's leader whether another leader may have answered a request.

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

// MayCover reports whether the period began before a span, so that a later report can extend it over the span.
func (u Unanimity) MayCover(s Span) bool { return u.Holds() && !s.Began.Before(u.since) }

// Covers reports whether the period includes all of a span.
func (u Unanimity) Covers(s Span) bool { return u.MayCover(s) && !u.until.Before(s.Ended) }

// StepDown is the longest that nats-server lets a leader go on without a quorum. It checks every 10 s whether it has
// heard from one within 10 s.
const StepDown = 21 * time.Second

// Report is a leader's report of a stream's state.
type Report struct {
	// Leader identifies the leader and, from nats-server 2.12 on, its term.
	Leader string
	// Last is the stream's last revision.
	Last uint64
	// AllFollowOrStopped is true if each other replica has just answered the leader, or has shut down.
	AllFollowOrStopped bool
	// TrustsClock allows the assumption that a deposed leader steps down within StepDown. LongSilent is true if each
	// replica that neither follows nor has shut down has been silent for that long.
	TrustsClock, LongSilent bool
}

// Tenure shows that a leader was the only one, although a replica is silent. The zero value shows nothing.
//
// Contact with a majority does not show that. The silent replica may be an earlier leader that does not know of its
// successor. And nats-server has no leader lease, so it may just have won the vote of the third replica. So a tenure
// begins when no earlier leader can be left, and a commit shows that there was no later one.
type Tenure struct {
	leader string
	// seen is when the leader first reported. From since on no earlier leader was left, and up to until there was no
	// later one. Both may be zero.
	seen, since, until time.Time
	last               uint64
}

// After returns the tenure after a report, whose reply has arrived at the time at.
func (t Tenure) After(r Report, at time.Time) Tenure {
	if r.Leader != t.leader || r.Leader == "" {
		t = Tenure{leader: r.Leader, seen: at}
	}
	t.last = r.Last
	switch {
	case !t.since.IsZero() || r.Leader == "":
	case r.TrustsClock && at.Sub(t.seen) >= StepDown:
		t.since = t.seen.Add(StepDown)
	case r.AllFollowOrStopped, r.TrustsClock && r.LongSilent:
		t.since = at
	}
	return t
}

// MayCover reports whether no earlier leader was left when a span began.
func (t Tenure) MayCover(s Span) bool { return !t.since.IsZero() && !s.Began.Before(t.since) }

// AfterCommit returns the tenure after a report that followed the acknowledgement of a message, which was sent no
// earlier than the time sent. If the leader has that message and still leads, no successor had taken over by then.
func (t Tenure) AfterCommit(revision uint64, sent time.Time) Tenure {
	if revision != 0 && t.last >= revision && sent.After(t.until) {
		t.until = sent
	}
	return t
}

// Covers reports whether the leader was the only one during a span.
func (t Tenure) Covers(s Span) bool { return t.MayCover(s) && !t.until.Before(s.Ended) }
