package protocol

// RowKind selects what happens to a row when retention removes its value from the log.
type RowKind uint8

const (
	// RowKept stays, since nobody deleted it.
	RowKept RowKind = iota
	// RowMirrored is removed.
	RowMirrored
	// RowUnread belongs to no table. It stays for a table that may be added later, but is no reason to stop.
	RowUnread
)

// ExpiryGrace is how long after its deadline a row counts as expired, in nanoseconds. It lets the server go first.
const ExpiryGrace = 1_000_000_000

// RowDeadline returns the server time at which a log removes a message, or 0 if it has none or its time is unknown. ttl is
// the message's own, 0 for none and negative for "never". maxAge is the log's limit, or 0. All are in nanoseconds.
func RowDeadline(writtenAt, ttl, maxAge int64) int64 {
	life := max(ttl, maxAge)
	if ttl > 0 && maxAge > 0 {
		life = min(ttl, maxAge)
	}
	if ttl < 0 || life <= 0 || writtenAt <= 0 || writtenAt+life < 0 {
		return 0
	}
	return writtenAt + life
}

// RowSeen is the input of RowIsGone.
type RowSeen struct {
	// Revision is the row's, or 0 if unknown. Deadline is its RowDeadline.
	Revision uint64
	Deadline int64
	// Applied is the fold's cursor when the row was read.
	Applied uint64
	// First, Last and Now are the log's bounds and the server's time, from one answer of its leader.
	First, Last uint64
	Now         int64
	// TTLs is true if the log allows per-message TTLs. Without them it removes only its oldest messages.
	TTLs bool
}

// RowIsGone reports whether a row's message has left the log and no later write has replaced it. The fold must have
// applied all that the leader had, and SuccessorsApplied must hold, or the row may only have been overwritten. The node's own
// clock has no part in it, so nothing expires while the leader is unreachable.
func RowIsGone(s RowSeen) bool {
	if s.Revision == 0 || s.Applied < s.Last {
		return false
	}
	return s.Revision < s.First || s.TTLs && s.Deadline != 0 && s.Now-ExpiryGrace >= s.Deadline
}

// SuccessorsApplied reports whether a fold that has applied a reading's last revision has a later message of every row that was
// overwritten by then. asked is its cursor before the reading, and skipped the highest revision that its watch may have skipped.
// A message that was skipped after asked may have been replaced by one that is newer than the reading.
func SuccessorsApplied(asked, skipped uint64) bool { return skipped <= asked }

// OlderValueMayReturn reports whether a key may have a value again once the message at revision has gone by its TTL. That
// takes a log that keeps more than one message of a key, and still has earlier ones.
func OlderValueMayReturn(history bool, revision, first uint64) bool {
	return history && first < revision
}

// RereadKey decides about a mirrored row, given the key's last message in the log. row and last are their revisions, 0 for none.
// The row was read when the fold had applied the log up to applied, and the message afterwards.
func RereadKey(row, last uint64, lastIsValue bool, applied uint64) KeyRestore {
	switch {
	case last > applied, lastIsValue && last == row, !lastIsValue && row == 0:
		return RestoreKeep
	case lastIsValue:
		return RestoreTake
	}
	return RestoreDelete
}

// Unlisted is the result of UnlistedRow.
type Unlisted uint8

const (
	// UnlistedStays leaves the row as it is.
	UnlistedStays Unlisted = iota
	// UnlistedDeleted removes the row as deleted.
	UnlistedDeleted
	// UnlistedAgedOut removes the row as aged out.
	UnlistedAgedOut
	// UnlistedUnconfirmed keeps the row, and marks it as one that may have been deleted.
	UnlistedUnconfirmed
)

// UnlistedRow decides about a row whose key the bucket does not list. mark is true if the fold may have missed the row's
// delete, and continues nevertheless.
func UnlistedRow(kind RowKind, t Truth, mark bool) Unlisted {
	switch {
	case t == TruthYes:
		return UnlistedDeleted
	case kind == RowMirrored:
		return UnlistedAgedOut
	case kind == RowKept && mark:
		return UnlistedUnconfirmed
	}
	return UnlistedStays
}

// TruthFor returns whether a listing is authoritative for a fold. It always is if the tables keep no row that the log
// evicts: a missing key is gone, whatever the cause.
func TruthFor(keepsNothing bool, t Truth) Truth {
	if keepsNothing {
		return TruthYes
	}
	return t
}

// GapMovesAudit reports whether a new reason for an audit moves the revision of the pending one. Once evicted values may be
// missing, that revision stays at the last such loss. Ordinary gaps would keep it ahead of every peer's answer.
func GapMovesAudit(missingEvicted, gapIsLoss bool) bool { return gapIsLoss || !missingEvicted }

// AbsentRowMayBeSet reports whether a value that was current at revision asOf may be given to a key without a row. The fold
// remembers the deletes after deletesSince, and deletedAt is the key's latest among them, or 0.
func AbsentRowMayBeSet(asOf, deletesSince, deletedAt uint64) bool {
	return deletesSince <= asOf && deletedAt <= asOf
}
