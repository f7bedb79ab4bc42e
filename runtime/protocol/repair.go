package protocol

// RepairMode selects how a fold recovers when it cannot resume from its cursor.
type RepairMode uint8

const (
	// RepairAuto re-lists if the listing is authoritative, and otherwise restores from an artifact.
	RepairAuto RepairMode = iota
	// RepairRelist only re-lists.
	RepairRelist
	// RepairRestore only restores from an artifact.
	RepairRestore
	// RepairOff stops the fold instead.
	RepairOff
	// RepairContinue is RepairAuto, but follows the log with unconfirmed rows where that would stop for lack of an artifact.
	RepairContinue
)

// automatic reports whether the mode chooses between a re-list and a restore.
func (m RepairMode) automatic() bool { return m == RepairAuto || m == RepairContinue }

// off reports whether the mode allows no repair. An unknown one allows none.
func (m RepairMode) off() bool { return m == RepairOff || m > RepairContinue }

func (m RepairMode) String() string {
	switch m {
	case RepairAuto:
		return "auto"
	case RepairRelist:
		return "relist"
	case RepairRestore:
		return "restore"
	case RepairContinue:
		return "continue"
	default:
		return "off"
	}
}

// Cause is the reason why a fold cannot resume.
type Cause uint8

const (
	// CauseExpired means that the log no longer holds every message after the cursor.
	CauseExpired Cause = iota
	// CauseNoCursor means that the fold has no cursor.
	CauseNoCursor
	// CauseReplaced means that the log was deleted and re-created.
	CauseReplaced
	// CauseRewound means that the log lost its latest messages.
	CauseRewound
)

func (c Cause) String() string {
	switch c {
	case CauseExpired:
		return "cursor expired"
	case CauseNoCursor:
		return "no cursor"
	case CauseReplaced:
		return "log replaced"
	default:
		return "log rewound"
	}
}

// Retention describes what a log can evict.
type Retention struct {
	// Known is false if the retention cannot be determined.
	Known bool
	// Evicts is true if the log can evict a key's current value.
	Evicts bool
	// Inside is true if it can do so without advancing First, through a per-message TTL.
	Inside bool
	// First is the first retained revision; 0 for a log that never held a message.
	First uint64
	// Complete is true if the log still holds every revision from 1.
	Complete bool
}

// Truth states whether a listing is authoritative, that is, whether an unlisted key is known to be deleted.
type Truth uint8

const (
	TruthUnknown Truth = iota
	TruthYes
	TruthNo
)

func (t Truth) String() string {
	switch t {
	case TruthYes:
		return "yes"
	case TruthNo:
		return "no"
	default:
		return "unknown"
	}
}

// listingIsTruth reports whether a listing is authoritative: retention cannot evict current values, or has removed
// nothing yet. It is always false once the fold has seen an eviction, since an evicted key stays missing even if the
// settings change.
func listingIsTruth(evicts bool, first uint64, seenEvicting bool) bool {
	return !seenEvicting && (!evicts || first <= 1)
}

// ListingTruth reports whether a listing is authoritative. It allows for unknown retention, and for evictions that
// don't advance the first revision. A log that holds all that was ever written has evicted nothing, so the first node
// of a new bucket needs no artifact.
func ListingTruth(r Retention, seenEvicting bool) Truth {
	switch {
	case seenEvicting:
		return TruthNo
	case !r.Known:
		return TruthUnknown
	case HasEvicted(r):
		return TruthNo
	case listingIsTruth(r.Evicts, r.First, seenEvicting):
		return TruthYes
	}
	return TruthNo
}

// HasEvicted reports whether the log may have evicted current values, so that kv.Cursor.SeenEvicting must be set.
func HasEvicted(r Retention) bool {
	return r.Known && r.Evicts && (r.First > 1 || r.Inside && r.First > 0 && !r.Complete)
}

// Plan is the result of PlanRepair.
type Plan uint8

const (
	// PlanStop stops the fold without changing it.
	PlanStop Plan = iota
	// PlanRelist deletes the rows that the bucket no longer lists, then reads all current values again.
	PlanRelist
	// PlanRestore applies the newest usable artifact, then resumes from its cursor.
	PlanRestore
	// PlanAdopt replaces all rows with the listing of a changed log.
	PlanAdopt
	// PlanRefuseRelist means that the requested re-list would delete valid keys.
	PlanRefuseRelist
	// PlanNoSource means that an artifact is required and no source is configured.
	PlanNoSource
	// PlanContinue is PlanRelist, but keeps the rows that the bucket does not list, as unconfirmed.
	PlanContinue
)

func (p Plan) String() string {
	return [...]string{"stop", "relist", "restore", "adopt", "refuse relist", "no restore source", "continue"}[p]
}

// PlanInput is the input of PlanRepair.
type PlanInput struct {
	Cause Cause
	Mode  RepairMode
	// Source is true if an artifact source is configured.
	Source bool
	// Adopt is true if the caller allows following a replaced or rewound log.
	Adopt bool
	Truth Truth
	// Tried is true if the source was searched, and has no usable artifact.
	Tried bool
}

// PlanRepair chooses the repair. A changed log is adopted only on request. A re-list is refused if it is known to
// delete valid keys, and chosen automatically only if it is known not to.
func PlanRepair(p PlanInput) Plan {
	switch {
	case p.Mode.off():
		return PlanStop
	case p.Cause != CauseExpired && p.Cause != CauseNoCursor:
		if p.Adopt {
			return PlanAdopt
		}
		return PlanStop
	case p.Mode == RepairRelist && p.Truth == TruthNo:
		return PlanRefuseRelist
	case p.Mode == RepairRelist, p.Mode.automatic() && p.Truth == TruthYes:
		return PlanRelist
	case p.Mode == RepairContinue && (!p.Source || p.Tried):
		return PlanContinue
	case !p.Source:
		return PlanNoSource
	}
	return PlanRestore
}

// CursorlessStartNeedsRepair reports whether a fold without a cursor must do more than read the bucket. That is so if
// it has rows, which reading alone would never remove, or if the listing is not authoritative and an artifact can be
// used instead. With repairs off, a fold with rows gets PlanStop, whereas slipstream continues.
func CursorlessStartNeedsRepair(m RepairMode, source, hasData bool, t Truth) bool {
	if hasData {
		return true
	}
	return (m.automatic() || m == RepairRestore) && source && t != TruthYes
}

// FirstNodeStarts reports whether a fold with no cursor and no rows reads the bucket when its source has no artifact at all.
// Nobody can export one before a node runs.
func FirstNodeStarts(m RepairMode, hasData bool, cursor uint64, artifacts int) bool {
	return m.automatic() && !hasData && cursor == 0 && artifacts == 0
}

// ExpiryStartsOver reports whether a fold whose watch has expired simply reads the bucket again. It does if it has
// committed nothing, and a new fold would not restore an artifact either.
func ExpiryStartsOver(m RepairMode, source, hasData bool, cursor uint64) bool {
	return !m.off() && cursor == 0 && !CursorlessStartNeedsRepair(m, source, hasData, TruthNo)
}

// Position is a revision in a log. Log is the log's creation time in Unix nanoseconds, or 0 if not recorded.
type Position struct {
	Log      int64
	Revision uint64
}

// comparable reports whether p may belong to log.
func (p Position) comparable(log int64) bool { return p.Log == 0 || log == 0 || p.Log == log }

// RestoreAhead reports whether an artifact is strictly ahead of a fold, so that a restore never moves it back.
// Positions in different logs are unordered. A fold without a cursor is behind every artifact.
func RestoreAhead(artifact, local Position) bool {
	if artifact.Revision <= local.Revision {
		return false
	}
	return local.Revision == 0 || artifact.comparable(local.Log)
}

// LogBounds are a log's creation time and its first and last retained revision.
type LogBounds struct {
	Log         int64
	First, Last uint64
}

// RestoreAllowed reports whether a fold may be restored from an artifact: the artifact is ahead, both belong to the
// current log, and resuming from the artifact leaves no gap.
func RestoreAllowed(artifact, local Position, log LogBounds) bool {
	return RestoreAhead(artifact, local) && artifact.comparable(log.Log) && local.comparable(log.Log) &&
		artifact.Revision <= log.Last && ResumeWindowOK(artifact.Revision, log.First)
}

// KeyState is the state of a key in the fold or in the artifact. Revision is 0 if unknown.
type KeyState struct {
	Present  bool
	Revision uint64
}

// KeyRestore is the result of RestoreKey.
type KeyRestore uint8

const (
	RestoreKeep KeyRestore = iota
	RestoreTake
	RestoreDelete
)

func (k KeyRestore) String() string { return [...]string{"keep", "take", "delete"}[k] }

// RestoreKey decides how to restore one key. The artifact's entry wins unless the local one is known to be newer, and a
// key missing from the artifact is deleted unless the bucket lists it. In both exceptions the key's last message is
// after the artifact's cursor, so the resumed watch delivers it. An artifact entry of unknown revision is current as of
// that cursor, so it wins too. identical requires equal revisions as well as equal values.
func RestoreKey(local, artifact KeyState, identical, listed bool) KeyRestore {
	switch {
	case !artifact.Present && (!local.Present || listed):
		return RestoreKeep
	case !artifact.Present:
		return RestoreDelete
	case local.Present && (identical || artifact.Revision != 0 && local.Revision > artifact.Revision):
		return RestoreKeep
	}
	return RestoreTake
}
