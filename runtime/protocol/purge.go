package protocol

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
