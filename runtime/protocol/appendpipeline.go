package protocol

// LogAbilities lists the features that the servers of a stream's log support.
type LogAbilities struct {
	// ChecksEpoch is true if a frame can be made conditional on the newest control entry.
	ChecksEpoch bool
	// AtomicTakeover is true if a takeover writes all control entries or none.
	AtomicTakeover bool
}

// MayPipeline reports whether a leader may send a frame before the previous one is acknowledged. Such a frame expects a
// sequence that another node's takeover can get instead, and only the check of the epoch refuses it then.
func MayPipeline(a LogAbilities) bool { return a.ChecksEpoch && a.AtomicTakeover }
