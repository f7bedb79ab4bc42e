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

// LeaderLease is how long, in nanoseconds, a leader's last contact with a follower counts. Followers answer a heartbeat
// every second, and start an election after no less than four seconds of silence.
const LeaderLease = 3_500_000_000

// LeaderInContact reports whether an answer about a replicated log comes from a leader that was in contact with a majority
// within LeaderLease. silences has the nanoseconds since the last contact with each other replica.
//
// nats-server lets a leader that is cut off answer for up to 20 s, and lets any replica answer while there is no leader.
func LeaderInContact(hasLeader bool, silences []int64) bool {
	inContact := 1
	for _, s := range silences {
		if s <= LeaderLease {
			inContact++
		}
	}
	return hasLeader && 2*inContact > len(silences)+1
}

// Confirmation is a second check of a log that appeared to be replaced or rewound.
type Confirmation struct {
	// Quorum is true if the log is not replicated, or an operation that needs a quorum succeeded before the second check.
	Quorum bool
	// Again is the result of the second check.
	Again LogAnswer
}

// ChangeConfirmed reports whether a fold may act on a log that appears replaced or rewound. LeaderInContact rests on
// timing, so it is not enough for a decision that stops a fold or replaces its rows.
func ChangeConfirmed(c Confirmation) bool { return c.Quorum && c.Again.Changed() }

// Changed reports whether a is LogReplaced or LogRewound.
func (a LogAnswer) Changed() bool { return a == LogReplaced || a == LogRewound }

// MayCache reports whether a copy of a store's row may be read in its place. Commits are numbered from 1. done is how many the
// copy had before the read began. written is the last one that has begun to write the row's key when the read ends, or 0.
//
// A commit sets written and only then writes, so the row has not changed since commit done.
func MayCache(written, done uint64) bool { return written <= done }
