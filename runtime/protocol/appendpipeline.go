package protocol

// LogAbilities is what the servers of a stream's log can do.
type LogAbilities struct {
	// ChecksEpoch: a frame can be made conditional on the newest control entry.
	ChecksEpoch bool
	// AtomicTakeover: a takeover writes all control entries or none.
	AtomicTakeover bool
}

// MayPipeline reports whether a leader may send a frame before the previous one is acknowledged. Such a frame expects a
// sequence that another node's takeover can get instead, and only the check of the epoch refuses it then.
func MayPipeline(a LogAbilities) bool { return a.ChecksEpoch && a.AtomicTakeover }
