package protocol

// Lifetime says whether a log holds a revision, and whether the log's age limit applies to it.
type Lifetime uint8

const (
	// LifetimeOver means that the log does not hold the revision.
	LifetimeOver Lifetime = iota
	// LifetimeLimited means that the message ages out.
	LifetimeLimited
	// LifetimeForever means that the message has a TTL of "never", as fence records do.
	LifetimeForever
)

// maxPinnedRun bounds the lookups of one PinnedGap call. A longer run of permanent messages counts as a gap.
const maxPinnedRun = 16 * FenceKeys

// Pinned describes a log with an age limit and per-message TTLs, for a cursor that passed ResumeWindowOK. A permanent
// message pins the first revision of such a log, which then no longer shows what has aged out.
type Pinned struct {
	Cursor, First, Last uint64
	// MaxAge is the age limit in nanoseconds.
	MaxAge int64
	// WrittenAt is a server time before which nothing after Cursor was written, and Now the current one; 0 is unknown.
	WrittenAt, Now int64
}

// PinnedGap returns the first revision after the cursor that may have aged out, or 0 if there is none. Messages age out in
// order, so one that the limit applies to and that is still there proves that no later one has aged out.
func PinnedGap(p Pinned, lookup func(revision uint64) Lifetime) uint64 {
	young := p.WrittenAt > 0 && p.Now >= p.WrittenAt && p.Now-p.WrittenAt < p.MaxAge-p.MaxAge/10
	if young || p.Cursor >= p.Last || lookup(p.First) == LifetimeLimited || lookup(p.Cursor) == LifetimeLimited {
		return 0
	}
	for rev := p.Cursor + 1; rev <= p.Last; rev++ {
		switch life := lookup(rev); {
		case life == LifetimeLimited:
			return 0
		case life == LifetimeOver, rev-p.Cursor > maxPinnedRun:
			return rev
		}
	}
	return 0
}
