package protocol

// HeadIsConfirmed reports whether a log's head covers every write that was acknowledged before it was asked for. A leader
// that was replaced still answers reads, so a replicated log must first store a message. proof is its revision, or 0.
func HeadIsConfirmed(replicated bool, proof, head uint64) bool {
	return !replicated || proof != 0 && head >= proof
}

// SyncSeen is what a caller of Sync knows of a round, in which the fold read the log's confirmed head.
type SyncSeen struct {
	// Round numbers the round from 1. Begun counts the rounds that had begun when the caller came.
	Round, Begun uint64
	// Head is the round's answer. SameLog means that it is from the log, by creation time, of the watch that was open when the
	// round began.
	Head    uint64
	SameLog bool
	// CursorThen is the fold's cursor when the round began. Cursor is the revision up to which its reads are now complete.
	CursorThen, Cursor uint64
	// SameWatch means that the watch is still open.
	SameWatch bool
}

// SyncStep is what a caller of Sync does next.
type SyncStep uint8

const (
	// SyncWait waits for the cursor to move or the watch to end.
	SyncWait SyncStep = iota
	// SyncAgain joins another round.
	SyncAgain
	// SyncDone returns.
	SyncDone
)

// NextSyncStep decides whether the fold has everything that was acknowledged before a call. Revisions of different logs
// can't be compared, and only opening a watch checks the log, so an answer counts during one watch. The watch of a log that
// was replaced or rewound is about to end.
func NextSyncStep(s SyncSeen) SyncStep {
	switch {
	case s.Round <= s.Begun || !s.SameWatch:
		return SyncAgain
	case s.SameLog && s.Head >= s.CursorThen && s.Cursor >= s.Head:
		return SyncDone
	}
	return SyncWait
}
