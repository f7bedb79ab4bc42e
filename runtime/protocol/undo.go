package protocol

import "slices"

// Moment is a place in a log: a revision, and a server time at which it was written or was still the last.
type Moment struct {
	Revision uint64
	UnixNano int64
}

// Point is a time if UnixNano is not 0, and otherwise a revision.
type Point Moment

// Before reports whether m is later than p.
func (p Point) Before(m Moment) bool {
	if p.UnixNano != 0 {
		return p.UnixNano < m.UnixNano
	}
	return p.Revision < m.Revision
}

// After reports whether a write that follows m can be at or before p.
func (p Point) After(m Moment) bool {
	if p.UnixNano != 0 {
		return p.UnixNano >= m.UnixNano
	}
	return p.Revision > m.Revision
}

// JournalPosition identifies one state of a store.
type JournalPosition struct {
	// Commit counts the commits of builds that keep a journal. Other builds leave it as it is, and move Cursor or Log.
	Commit, Cursor uint64
	// Log is the creation time of the log.
	Log int64
}

// JournalContinues reports whether a journal that ends at a position has every change that the store has. A journal is
// written before each commit, so after a crash it is an earlier record that matches.
func JournalContinues(journal, store JournalPosition) bool { return journal == store }

// JournalCovers reports whether a journal of the changes after from, up to head, has the state at a point. last is the log's
// last revision.
func JournalCovers(from, head Moment, last uint64, to Point) bool {
	return !to.Before(from) && (last <= head.Revision || !to.After(head))
}

// Skip records that a watch did not deliver a write, since a later write to the same key had replaced it. The key is
// unknown, so it may be any that is delivered until the watch has caught up.
type Skip struct {
	Open bool
	// After precedes the first such write.
	After Moment
}

// Arrival describes how a batch of updates was delivered.
type Arrival struct {
	// Skip is the first one before or within the batch.
	Skip Skip
	// CaughtUpBefore and CaughtUp report that the watch had nothing left to deliver, before and after the batch.
	CaughtUpBefore, CaughtUp bool
}

// Next returns the skip that applies to a batch's updates, and the one that is left after them.
func (s Skip) Next(a Arrival) (during, after Skip) {
	during = s
	if !s.Open || a.CaughtUpBefore {
		during = a.Skip
	}
	if a.CaughtUp {
		return during, Skip{}
	}
	return during, during
}

// KeyChange is one change of a key in a journal.
type KeyChange struct {
	// OldAt is when the value that it replaced was written, or zero if there was none.
	At, OldAt Moment
	Skip      Skip
	// Erased is true for a purge, and for a repair's change, whose time is unknown. The earlier values are gone.
	Erased bool
	// Expiry is true if retention made the change.
	Expiry bool
	// The value that it replaced equals the current one, has outlived its TTL, or was rejected and left no row.
	OldIsCurrent, OldExpired, OldRejected bool
}

// RevertVerdict is the result of PlanRevert.
type RevertVerdict uint8

const (
	// RevertUntouched means that the key did not change in the range.
	RevertUntouched RevertVerdict = iota
	// RevertWrite means that the key gets the value that the change replaced, or is deleted if there was none.
	RevertWrite
	// RevertSame means that the key has that value.
	RevertSame
	// RevertUncovered means that the key may have had a value that the watch skipped. The whole revert is refused.
	RevertUncovered
	// RevertLater means that the key was written after the range.
	RevertLater
	// RevertErased, RevertExpired and RevertRejected mean that there is no value to restore; see KeyChange.
	RevertErased
	RevertExpired
	RevertRejected
)

// PlanRevert decides how to undo a key's changes after to, and returns the index of the first of them. If until is not
// zero, a key that was written after it is left alone.
func PlanRevert(changes []KeyChange, to, until Point) (first int, v RevertVerdict) {
	for first < len(changes) && !to.Before(changes[first].At) {
		first++
	}
	past := func(c KeyChange) bool { return until != Point{} && until.Before(c.At) }
	if first == len(changes) {
		return first, RevertUntouched
	}
	erased, later := false, false
	for _, c := range changes[first:] {
		erased, later = erased || c.Erased, later || past(c) && !c.Expiry
	}
	c := changes[first]
	known := !c.Skip.Open || !to.After(c.Skip.After)
	switch {
	case past(c):
		return first, RevertUntouched
	case erased || to.Before(c.OldAt): // the latter if a crash has undone the purge, but not the erasure
		return first, RevertErased
	case known && c.OldIsCurrent:
		return first, RevertSame
	case later:
		return first, RevertLater
	case !known:
		return first, RevertUncovered
	case c.Expiry || c.OldExpired:
		return first, RevertExpired
	case c.OldRejected:
		return first, RevertRejected
	}
	return first, RevertWrite
}

// PlanRevertNear is like PlanRevert, but for a time it accepts a value that the key had up to slack nanoseconds earlier. unsure
// is true if the watch may have skipped a newer one. A revision is always exact.
func PlanRevertNear(changes []KeyChange, to, until Point, slack int64) (first int, v RevertVerdict, unsure bool) {
	if first, v = PlanRevert(changes, to, until); v == RevertUntouched {
		return first, v, false
	}
	s := changes[first].Skip
	if !s.Open || to.UnixNano == 0 || !to.After(s.After) || to.UnixNano-s.After.UnixNano > slack {
		return first, v, false
	}
	changes = slices.Clone(changes)
	changes[first].Skip = Skip{}
	first, v = PlanRevert(changes, to, until)
	return first, v, true
}

// RevertSeen is what a revert reads before it writes a key.
type RevertSeen struct {
	// Head is where the journal ends, and Row the revision of the key's value there, or 0 if it has none.
	Head Moment
	Row  uint64
	// Last is the key's last message in the log, or zero if there is none. LastIsPut is false for a marker.
	Last      Moment
	LastIsPut bool
	// Evicts and First are as in Retention.
	Evicts bool
	First  uint64
}

// RevertMayWrite reports whether the key has not been written since the journal ends. The write must then be conditional on
// Last. Times are compared because revisions are used again in a log that was re-created or rewound.
func RevertMayWrite(s RevertSeen) bool {
	switch {
	case s.Last.Revision > s.Head.Revision || s.Last.UnixNano > s.Head.UnixNano:
		return false
	case s.Last.Revision != 0:
		return !s.LastIsPut || s.Last.Revision == s.Row
	case s.Evicts: // unless a later write may have been evicted too
		return s.First <= s.Head.Revision+1
	}
	return s.Row == 0 // or else it was purged
}
