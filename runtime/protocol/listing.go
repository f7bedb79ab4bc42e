package protocol

// Listing describes a listing of a bucket's keys, and the log before and after it.
type Listing struct {
	// CreatedPlanned is the log's creation time when the plan was made, CreatedAfter the one after the listing.
	CreatedPlanned, CreatedAfter int64
	// HeadBefore and HeadAfter are the log's last revision around the listing; Highest is the highest one listed.
	HeadBefore, HeadAfter, Highest uint64
	// Listed is the number of listed keys, including tombstones.
	Listed uint64
	// KeysBefore and KeysAfter are the log's key counts around the listing, or 0 if not available for this scope.
	KeysBefore, KeysAfter uint64
}

// ListingPlausible reports whether a listing can be trusted: the log was neither replaced since the plan nor rewound
// during the listing, and at least as many keys were listed as the log reports.
func ListingPlausible(l Listing) bool {
	return l.CreatedPlanned == l.CreatedAfter &&
		l.HeadAfter >= l.HeadBefore && l.Highest <= l.HeadAfter &&
		l.Listed >= min(l.KeysBefore, l.KeysAfter)
}

// massDeleteFloor is the number of deletes for which one listing is always enough.
const massDeleteFloor = 10

// NeedsSecondListing guards against mass deletion. It reports whether deletes exceeds both ten and a fifth of rows, in
// which case a repair lists again and deletes only keys missing from both listings.
func NeedsSecondListing(deletes, rows uint64) bool { return deletes > max(massDeleteFloor, rows/5) }

// MarkerRules holds the stream settings that determine how long delete markers are retained.
type MarkerRules struct {
	// Purge, Delete and Rollup are true if the stream allows subject purges, message deletes and rollups. A rollup
	// removes the key's other messages and, with MessageTTL, can itself expire.
	Purge, Delete, Rollup bool
	// MessageTTL is true if messages, including markers, can have their own TTL.
	MessageTTL bool
	// MarkerTTL is the lifetime of server-written markers in nanoseconds, or 0 if the server writes none.
	MarkerTTL int64
}

// MarkerSafety classifies how reliably a log delivers delete markers.
type MarkerSafety uint8

const (
	// MarkersUnsealed means that a marker can be removed from inside the log at any time.
	MarkersUnsealed MarkerSafety = iota
	// MarkersLongLived means that a removed marker is replaced by a server marker that outlasts the reader's absence.
	MarkersLongLived
	// MarkersSealed means that markers are removed only from the start of the log, which ResumeWindowOK detects.
	MarkersSealed
)

func (m MarkerSafety) String() string {
	return [...]string{"unsealed", "long-lived", "sealed"}[m]
}

// MarkersCanVanish classifies a log for a reader that may have missed the last away nanoseconds, 0 if unknown.
// JetStream does not allow DenyPurge to be unset, so a sealed log stays sealed.
func MarkersCanVanish(r MarkerRules, away int64) MarkerSafety {
	switch {
	case r.Purge || r.Delete || r.Rollup:
		return MarkersUnsealed
	case !r.MessageTTL:
		return MarkersSealed
	case away > 0 && r.MarkerTTL >= away:
		return MarkersLongLived
	}
	return MarkersUnsealed
}

// Gap describes revisions that a watch did not receive.
type Gap struct {
	// Missing is true if a revision in scope may have been skipped.
	Missing bool
	Markers MarkerSafety
	// AgedOut is true if an age-out marker followed the gap. The server also writes one when a delete marker ages out,
	// so the key may have been deleted.
	AgedOut bool
}

// GapNeedsAudit reports whether the gap may have held a delete marker, so that the fold may hold a deleted key.
func GapNeedsAudit(g Gap) bool {
	switch {
	case !g.Missing || g.Markers == MarkersSealed:
		return false
	case g.Markers == MarkersLongLived:
		return g.AgedOut
	}
	return true
}

// AuditPlan is the result of PlanAudit.
type AuditPlan uint8

const (
	AuditNone AuditPlan = iota
	// AuditList means that a listing resolves the pending audit.
	AuditList
	// AuditUnproven means that only a restore resolves it, since an unlisted key may have aged out.
	AuditUnproven
)

func (p AuditPlan) String() string { return [...]string{"none", "list", "unproven"}[p] }

// PlanAudit decides how to resolve a pending audit.
func PlanAudit(pending bool, t Truth) AuditPlan {
	switch {
	case !pending:
		return AuditNone
	case t == TruthYes:
		return AuditList
	}
	return AuditUnproven
}

// AuditSeen is the input of AuditKey. Before and After are the log's last revision around the listing. The fold must
// have applied After before its row is read.
type AuditSeen struct {
	Before, After uint64
	// Row is the revision of the fold's row and Listed that of the listed value, 0 for none. A row of unknown revision
	// has Row 0 and HasRow set.
	Row, Listed uint64
	HasRow      bool
	// RowTime and ListedTime are the server times of the two messages in Unix nanoseconds, or 0 if unknown.
	RowTime, ListedTime int64
}

// sameRevisionTwice reports whether two different messages had one revision, which means that the log was rewound.
func (s AuditSeen) sameRevisionTwice() bool {
	return s.HasRow && s.Row == s.Listed && s.RowTime != 0 && s.ListedTime != 0 && s.RowTime != s.ListedTime
}

// AuditVerdict is the result of AuditKey.
type AuditVerdict uint8

const (
	// AuditAgrees means that the fold is consistent with the listing.
	AuditAgrees AuditVerdict = iota
	// AuditStale means that the key was deleted and its marker removed before the fold received it.
	AuditStale
	// AuditSuspect means that the fold lacks the listed value. The key may have been deleted since, so its last message
	// must be read.
	AuditSuspect
	// AuditContradicts means that the fold has a value that the later listing should have shown: the log was rewound.
	AuditContradicts
	// AuditUnsure means that a row of unknown revision is not listed. It may have been written since, so it is stale
	// only if the key's last message is not a value.
	AuditUnsure
)

func (v AuditVerdict) String() string {
	return [...]string{"agrees", "stale", "suspect", "contradicts", "unsure"}[v]
}

// AuditKey compares a row with the listing. It disregards rows written after the listing began, and listed values
// written after it ended.
func AuditKey(s AuditSeen) AuditVerdict {
	switch {
	case s.Listed > s.After, !s.HasRow && s.Listed == 0:
		return AuditAgrees
	case !s.HasRow:
		return AuditSuspect
	case s.sameRevisionTwice():
		return AuditContradicts
	case s.Row == 0 && s.Listed == 0:
		return AuditUnsure
	case s.Row == 0, s.Row > s.Before, s.Row == s.Listed:
		return AuditAgrees
	case s.Listed == 0:
		return AuditStale
	case s.Listed > s.Row:
		return AuditSuspect
	}
	return AuditContradicts
}

// AuditSettles reports whether a listing that began at revision before resolves an audit that is pending up to revision
// pending. It cannot detect markers that were lost later.
func AuditSettles(before, pending uint64) bool { return pending <= before }

// SuspectIsMissing resolves an AuditSuspect, given the key's last message from the leader. It reports whether a fold at
// revision applied should have had the value, in which case it missed a write or the log was rewound.
func SuspectIsMissing(lastIsValue bool, last, applied uint64) bool {
	return lastIsValue && last <= applied
}

// PurgeSigns is what a fold can see of a purge of messages that it has already applied. Such a purge leaves neither a
// marker nor a gap. The signs apply to a log that does not evict current values.
type PurgeSigns struct {
	// First is the log's first revision. OldestRow is the lowest revision among any rows of the fold, read after the fold
	// caught up with that answer; 0 is none.
	First, OldestRow uint64
	// KeysBefore and Keys are the log's key counts, delete markers included, at the previous check and now.
	KeysBefore, Keys uint64
	// Removed counts the revisions that the log no longer holds. RemovedAudited is that count before the last audit.
	RemovedAudited, Removed uint64
}

// PurgeVerdict is the result of CheckPurge.
type PurgeVerdict uint8

const (
	// PurgeNone means that no message has left the log since the last audit.
	PurgeNone PurgeVerdict = iota
	// PurgePossible means that messages have left the log. Only an audit can distinguish an overwrite from a purge.
	PurgePossible
	// PurgeSeen means that a key has left the log without a marker.
	PurgeSeen
)

// CheckPurge decides whether a fold needs an audit although its watch saw no gap.
func CheckPurge(s PurgeSigns) PurgeVerdict {
	switch {
	case s.OldestRow != 0 && s.OldestRow < s.First, s.Keys < s.KeysBefore:
		return PurgeSeen
	case s.Removed != s.RemovedAudited:
		return PurgePossible
	}
	return PurgeNone
}
