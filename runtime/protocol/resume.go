package protocol

import "math"

// ResumeWindowOK reports whether a log whose first retained revision is first still holds every message after cursor.
// The client must check this, because JetStream silently starts a consumer later instead of failing. first is 0 for a
// log that never held a message.
func ResumeWindowOK(cursor, first uint64) bool {
	if cursor == math.MaxUint64 {
		return true
	}
	return first <= cursor+1
}

// LiveGapIsExpiry reports whether a live watch at revision base has lost updates, given the log's first retained
// revision. If the log evicts no current values, each missing message was superseded by one still to be delivered;
// manual removals are left to the audit of unsealed logs. Without this exception, a burst on a few keys would end every
// watch that lags by one message (docs/adr/following.md).
func LiveGapIsExpiry(evicts bool, base, first uint64) bool {
	return evicts && !ResumeWindowOK(base, first)
}

// ReopenGrace is the time, in nanoseconds, within which a reopened watch continues the previous one. It is 15 minutes,
// half the default age at which NATS clients purge delete markers.
const ReopenGrace = 15 * 60 * 1_000_000_000

// Reopen is the input of ReopenIsWhole.
type Reopen struct {
	Cursor uint64
	// First is the log's first retained revision now.
	First uint64
	// Evicts is true if the log can evict current values.
	Evicts bool
	// Lost is the time since a live watch of this process was at Cursor, in nanoseconds, or 0 if there was none.
	Lost int64
}

// ReopenIsWhole reports whether a watch resumed after Cursor delivers every missing update. That holds if
// ResumeWindowOK does, or if a live watch is reopened within ReopenGrace on a log that evicts nothing, for the reason
// given at LiveGapIsExpiry. A cold start gets no such exception, since anything may have happened to the log.
func ReopenIsWhole(r Reopen) bool {
	if ResumeWindowOK(r.Cursor, r.First) {
		return true
	}
	return !r.Evicts && r.Lost > 0 && r.Lost <= ReopenGrace
}

// ResumeStart returns the first revision after cursor, or false if that would overflow.
func ResumeStart(cursor uint64) (start uint64, ok bool) {
	if cursor == math.MaxUint64 {
		return 0, false
	}
	return cursor + 1, true
}

// ConsumerStartsAt reports whether a new consumer starts right after cursor. delivered is the delivered stream sequence
// in the create response. A larger value means that JetStream silently skipped removed messages.
func ConsumerStartsAt(cursor, delivered uint64) bool { return delivered == cursor }

// Progress is a consumer's position as one heartbeat reported it, with the client's side of it.
type Progress struct {
	// Head is the revision that the frontier should move to.
	Head uint64
	// Scanned is the revision up to which the consumer has read the log, and Delivered the number of messages that it had
	// sent by then. Both must come from the same answer.
	Scanned, Delivered uint64
	// Received is the number of deliveries that the client has processed, without a hole.
	Received uint64
	// Current is the frontier so far.
	Current uint64
}

// FrontierIsProven reports whether everything in scope at or below Head has been received, so that a cursor may move to
// Head although the last matching message is older. It never moves a frontier back.
func FrontierIsProven(p Progress) bool {
	return p.Scanned >= p.Head && p.Received >= p.Delivered && p.Head > p.Current
}

// Frontier is the input of FrontierMayAdvance.
type Frontier struct {
	// Head is the log's last revision, read from the leader before Pending was.
	Head uint64
	// Pending is the consumer's count of matching messages not yet delivered, from its leader.
	Pending uint64
	// Delivered is the last consumer sequence that the server sent.
	Delivered uint64
	// Received is the number of consecutive deliveries that the client has processed. It may exceed Delivered.
	Received uint64
	// Current is the frontier so far.
	Current uint64
}

// FrontierMayAdvance reports whether the cursor may advance to Head, past the last matching message: nothing was
// pending after Head was read, and every delivery until then has arrived. It never moves a frontier back.
//
// Deprecated: JetStream's pending count lags the log, so this proves nothing there. Use FrontierIsProven.
func FrontierMayAdvance(f Frontier) bool {
	return f.Pending == 0 && f.Received >= f.Delivered && f.Head > f.Current
}

// GapAge describes a gap between a known revision and the log's first retained one.
type GapAge struct {
	// AgeOnly is true if only MaxAge can evict a current value: there are no per-message TTLs and no discarding limits.
	AgeOnly bool
	// MaxAge is the current age limit in nanoseconds. Noted is the limit when the known revision was read, or 0 if it
	// was not recorded or AgeOnly was false then. The lower one applies, in case the limit was raised.
	MaxAge, Noted int64
	// WrittenAt is the server time of the known revision, or any later time before the first possibly missing message.
	// Now is the current server time. 0 means unknown.
	WrittenAt, Now int64
}

// GapHoldsNoEviction reports whether every message in the gap is too young to have aged out, and so was superseded by
// one still to be delivered. Half of the age limit is a margin for clock steps and leader changes. It returns false if
// Now is before WrittenAt.
func GapHoldsNoEviction(g GapAge) bool {
	limit := min(g.MaxAge, g.Noted)
	if !g.AgeOnly || limit <= 0 || g.WrittenAt <= 0 || g.Now < g.WrittenAt {
		return false
	}
	return g.Now-g.WrittenAt <= limit/2
}
