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

// CursorStep is the input of NextCursor for one batch.
type CursorStep struct {
	// Current is the cursor's revision before the batch.
	Current uint64
	// High is the highest known revision in the batch, rejected updates included; 0 when it has none. Updates of
	// unknown revision do not count.
	High uint64
	// Frontier is the revision up to which every update in scope was delivered, or 0 if the watch reported none.
	Frontier uint64
}

// NextCursor returns the cursor to commit with a batch. It covers rejected updates, which need no redelivery, ignores
// updates of unknown revision, and never moves back.
func NextCursor(s CursorStep) uint64 { return max(s.Current, s.High, s.Frontier) }

// Hydrated reports whether cursor has reached head, the log's last revision when the watch began.
func Hydrated(cursor, head uint64) bool { return cursor >= head }

// ReadSeen compares the position of a read with its stream, when the read gets a new consumer or a new connection.
type ReadSeen struct {
	// Next is the number of the record that the read needs. First and Tail are the stream's bounds. A quorum must have
	// confirmed a Tail below Next.
	Next, First, Tail uint64
	// Previous is the time that the record before Next had when it was read, and Found the time that it has now. The stream
	// keeps that time when it trims the record. Each is 0 if unknown.
	Previous, Found int64
	// Rewritten is true if another message has taken the place of the one that held that record.
	Rewritten bool
}

// ReadAnswer is the result of ResumeRead.
type ReadAnswer uint8

const (
	// ReadContinues means that record Next follows what was read.
	ReadContinues ReadAnswer = iota
	// ReadOutside means that record Next was trimmed, or that a read without a history starts beyond the tail.
	ReadOutside
	// ReadChanged means that the stream has lost a record that was read. Its number may belong to another by now.
	ReadChanged
)

// ResumeRead decides whether a read may go on. A number alone proves nothing: a stream that has lost its newest records
// gives their numbers out again, with later times.
func ResumeRead(s ReadSeen) ReadAnswer {
	switch {
	case s.Rewritten, s.Previous != 0 && s.Next > s.Tail:
		return ReadChanged
	case s.Next < s.First, s.Next > s.Tail:
		return ReadOutside
	case s.Previous != 0 && s.Found != 0 && s.Found != s.Previous:
		return ReadChanged
	}
	return ReadContinues
}

// StreamIsSame is LogIsSame for the stream of a projection. A restore from a backup changes the creation time and keeps the
// records' times. So a stream that has the record at the cursor is the same, whenever it was created.
func StreamIsSame(s LogSeen) LogAnswer {
	if s.AtCursor == SampleMatches && s.Cursor <= s.Last {
		s.NotedCreated = 0
	}
	return LogIsSame(s)
}
