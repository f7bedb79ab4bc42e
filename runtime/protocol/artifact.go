package protocol

import (
	"math"
	"math/bits"
)

// PointerState is the result of reading the pointer to the current artifact.
type PointerState struct {
	Present bool
	// Readable is false for a pointer that can't be parsed.
	Readable bool
	// At is the artifact's position. Manifests of schema 1 and 2 record no log.
	At Position
}

// lost reports whether p is known to belong to another log than live, or to lie past its end.
func lost(p, live Position) bool {
	if live.Log == 0 {
		return false
	}
	answer := LogIsSame(LogSeen{NotedCreated: p.Log, Created: live.Log, Cursor: p.Revision, Last: live.Revision})
	return answer == LogReplaced || answer == LogRewound
}

// PointerPublishAllowed reports whether the pointer may be moved to candidate. live is the current log and its last
// revision, or zero if unavailable. It must be read from the leader after the pointer, so that a pointer past the log's
// end is known to be lost rather than newer.
//
// A missing or corrupt pointer may always be replaced. Within one log the pointer never moves back. Positions without a
// recorded log are compared by revision alone, as slipstream does. A pointer that is not on the live log is useless, so
// it never blocks an artifact of the live log, and an artifact of a former log never replaces one of the live log.
func PointerPublishAllowed(current PointerState, candidate, live Position) bool {
	if !current.Present || !current.Readable {
		return true
	}
	currentLost, candidateLost := lost(current.At, live), lost(candidate, live)
	switch {
	case candidateLost && !currentLost:
		return false
	case currentLost && !candidateLost && candidate.Log == live.Log:
		return true
	}
	return candidate.comparable(current.At.Log) && candidate.Revision >= current.At.Revision
}

// Payload describes a stored artifact payload.
type Payload struct {
	// Ranked is true if At.Revision could be parsed from the name. Names don't include the log, so At.Log may be 0.
	Ranked bool
	At     Position
	// Target is true if the pointer refers to the payload, and Kept if it is one of the generations to keep.
	Target, Kept bool
	// AgedOut and LongAgedOut are true if the payload is older than the first and second result of PruneGrace.
	AgedOut, LongAgedOut bool
}

// PayloadPrunable reports whether a payload may be deleted. live is as in PointerPublishAllowed, and must be read after
// the payload listing and the pointer.
//
// A slow exporter must never publish a payload that was deleted, so only those that PointerPublishAllowed would reject
// are pruned. While the pointer is on the live log, these are all payloads below the pointer and all payloads of other
// logs. While the pointer is lost nothing is pruned, since the next pointer may be below every payload.
//
// Two cases cannot be ordered and rely on the long grace period alone:
//   - A payload past the live log's end belongs to a former log or to a lost tail, and in the latter case the log may
//     grow past it again. (A payload of another log between the pointer and the end waits for a later pointer.)
//   - If the live log is unavailable, the pointer itself may be lost.
//
// A log that is rewound or restored from a backup also lets the pointer move back. Only the normal grace period
// protects a publish in progress then.
func PayloadPrunable(p Payload, pointer PointerState, live Position) bool {
	switch {
	case p.Target, p.Kept, !p.Ranked, !p.AgedOut, !pointer.Present, !pointer.Readable, lost(pointer.At, live):
		return false
	case live.Log == 0:
		return p.LongAgedOut && p.At.comparable(pointer.At.Log) && p.At.Revision < pointer.At.Revision
	case !p.At.comparable(live.Log), p.At.Revision < pointer.At.Revision:
		return true
	}
	return p.LongAgedOut && p.At.Revision > live.Revision
}

// longGrace is the minimum age at which a payload is pruned by age alone: one day.
const longGrace = 24 * 60 * 60 * 1_000_000_000

// PruneGrace returns the minimum ages for pruning, given the export lease's TTL, all in nanoseconds. grace is four
// TTLs, by which time a round has ended or been taken over. long applies to payloads that cannot be ordered.
func PruneGrace(ttl int64) (grace, long int64) {
	grace = scale(4, uint64(max(ttl, 0)), 1)
	return grace, max(scale(4, uint64(grace), 1), longGrace)
}

// GenerationIsNewer reports whether artifact a is newer than b. Artifacts on the live log are newer than all others,
// whose revisions are unrelated to it. Ties are broken by revision, then by log. The order is strict, so "the last N"
// is well defined.
func GenerationIsNewer(a, b, live Position) bool {
	if aLost, bLost := lost(a, live), lost(b, live); aLost != bLost {
		return bLost
	}
	if a.Revision != b.Revision {
		return a.Revision > b.Revision
	}
	return a.Log > b.Log
}

// Turnover describes how fast a log discards its oldest revisions.
type Turnover struct {
	// MaxAge is the age limit in nanoseconds, or 0 for none.
	MaxAge int64
	// Revisions is the number written in Over nanoseconds, or 0 if the log does not discard old messages for new ones.
	Revisions uint64
	Over      int64
	// Room is the number of writes left before the log starts discarding, or 0 if it may be full.
	Room uint64
}

const never = math.MaxInt64

// lose returns the time until the log has filled up and discarded that many revisions. It returns never for an empty
// log, whose capacity is unknown.
func (t Turnover) lose(log LogBounds, revisions uint64) int64 {
	if t.Revisions == 0 || t.Over <= 0 || log.First == 0 || log.First > log.Last {
		return never
	}
	return scale(revisions+min(t.Room, math.MaxUint64-revisions), uint64(t.Over), t.Revisions)
}

// ExportPeriod returns the export interval that keeps a restore possible, in nanoseconds. It is a quarter of MaxAge or
// of the log's turnover time, whichever is shorter, so that three consecutive rounds may fail. The result is clamped to
// [least, most], and least takes precedence; RestoreImpossibleAt shows the consequence.
func ExportPeriod(t Turnover, log LogBounds, least, most int64) int64 {
	shortest := int64(never)
	if t.MaxAge > 0 {
		shortest = t.MaxAge
	}
	shortest = min(shortest, t.lose(log, log.Last-log.First+1))
	return max(least, min(most, shortest/4))
}

// LastExport is the newest published artifact.
type LastExport struct {
	At Position
	// Whole is a time, in Unix nanoseconds, before which the artifact has every write: that of its cursor's message, or
	// of the export if the cursor was at the log's end.
	Whole int64
}

// RestoreImpossibleAt estimates the earliest time, in Unix nanoseconds, at which the log discards a revision after the
// newest artifact, so that no node can be restored. It returns now if the artifact is already unusable, and false if it
// never expires.
func RestoreImpossibleAt(e LastExport, log LogBounds, t Turnover, now int64) (at int64, ok bool) {
	rev := e.At.Revision
	if lost(e.At, Position{Log: log.Log, Revision: log.Last}) || !ResumeWindowOK(rev, log.First) {
		return now, true
	}
	left := int64(never)
	if t.MaxAge > 0 {
		next := e.Whole // when the first revision after the cursor was written, at the earliest
		if rev >= log.Last {
			next = now
		}
		left = max(0, t.MaxAge-max(0, now-next))
	}
	// The artifact expires when rev+1 is discarded. ResumeWindowOK guarantees that First is at most rev+1.
	before := rev - (max(log.First, 1) - 1)
	left = min(left, t.lose(log, min(before, math.MaxUint64-1)+1))
	if left == never || now > never-left {
		return 0, false
	}
	return now + left, true
}

// scale returns a*b/c, capped at math.MaxInt64.
func scale(a, b, c uint64) int64 {
	high, low := bits.Mul64(a, b)
	if high >= c {
		return never
	}
	q, _ := bits.Div64(high, low, c)
	return int64(min(q, never))
}

// LeaseSeen is the result of reading a lease's key. Times are Unix seconds, as in the record.
type LeaseSeen struct {
	// Present is true if the key has a value, and Readable if that is a valid record.
	Present, Readable bool
	// Acquired and Expires use the holder's clock. Stored is the server time of the write, or 0 if unknown.
	Acquired, Expires, Stored uint64
	Now                       uint64
}

// end returns the earlier of the expiry and the server's write time plus the TTL. Otherwise a holder whose clock is
// years ahead would block all exports for years.
func (s LeaseSeen) end() uint64 {
	ttl := s.Expires - min(s.Acquired, s.Expires)
	if s.Stored == 0 || ttl > math.MaxUint64-s.Stored {
		return s.Expires
	}
	return min(s.Expires, s.Stored+ttl)
}

// LeaseStep is the result of NextLeaseStep.
type LeaseStep uint8

const (
	// LeaseLost means that the lease is held.
	LeaseLost LeaseStep = iota
	// LeaseCreate means that the key is absent and should be created.
	LeaseCreate
	// LeaseSteal means that the record is expired or corrupt, and should be replaced at the version that was read.
	LeaseSteal
)

func (s LeaseStep) String() string { return [...]string{"lost", "create", "steal"}[s] }

// NextLeaseStep decides how to acquire a lease. A corrupt record is replaced, since it would block exports forever. A
// wrong clock causes at worst an extra or a late export.
func NextLeaseStep(s LeaseSeen) LeaseStep {
	switch {
	case !s.Present:
		return LeaseCreate
	case s.Readable && s.end() > s.Now:
		return LeaseLost
	}
	return LeaseSteal
}

// FleetPermitSeen is the input of FleetPermitApplies. Times are the server's, in Unix nanoseconds.
type FleetPermitSeen struct {
	// To is the log's end at the time Issued, when an operator permitted all folds to adopt it.
	To     Position
	Issued int64
	// Fold is the position of a fold that a changed log has stopped, and Written the time of the last message that it
	// applied, or 0.
	Fold    Position
	Written int64
	// Log is the log's end now.
	Log Position
}

// FleetPermitApplies reports whether a fleet's permit allows a stopped fold to replace its rows with the log's. The log must be
// the one that the operator saw, and no shorter. The permit is never removed, since a fold may be down for any time. So it
// does not apply to a fold that has read that log to its end, or any later write: another loss has stopped such a fold.
func FleetPermitApplies(s FleetPermitSeen) bool {
	if s.To.Log == 0 || s.Log.Log != s.To.Log || s.Log.Revision < s.To.Revision {
		return false
	}
	return s.Fold != s.To && s.Written <= s.Issued
}

// The functions below compare doubts. The doubt of a fold or an artifact is the revision up to which it may lack updates that
// the log has evicted, or 0 if it missed none.

// ExportImproves reports whether a fold may replace the newest artifact. A fold with another doubt leaves
// it alone for as long as it is usable, since its exporter may only be restarting.
func ExportImproves(own, artifact uint64, usable bool) bool {
	return own == 0 || own == artifact || !usable
}

// RowUnseenByExporter reports whether a row that an artifact lacks may have left the log before its exporter read it. The
// artifact is then no proof of a delete. A row that the fold has not marked as unconfirmed was still in the log at the
// fold's own doubt, and so at any earlier one.
func RowUnseenByExporter(row uint64, unconfirmed bool, fold, artifact uint64) bool {
	return artifact != 0 && row <= artifact && (unconfirmed || fold < artifact)
}

// PermitSeen is the input of PermitApplies.
type PermitSeen struct {
	// From is the fold's position when an operator issued the permit, and To the log's end at that time.
	From, To Position
	// Fold and Log are the same two now.
	Fold, Log Position
}

// PermitApplies reports whether a permit allows a fold to replace its rows with the log's. The log must be the one that
// the operator saw, and no shorter. The fold must not have moved, except to no cursor in that log, which is where an
// interrupted adoption leaves it.
func PermitApplies(s PermitSeen) bool {
	if s.Log.Log != s.To.Log || s.Log.Revision < s.To.Revision {
		return false
	}
	return s.Fold == s.From || s.Fold == Position{Log: s.To.Log}
}
