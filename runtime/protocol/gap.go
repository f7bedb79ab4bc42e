package protocol

// GapAge describes a gap between a known revision and the log's first retained one.
type GapAge struct {
	// AgeOnly is true if only MaxAge can evict a current value: there are no per-message TTLs and no discarding limits.
	AgeOnly bool
	// MaxAge is the current age limit in nanoseconds. Noted is the limit when the known revision was read, or 0 if it
	// was not recorded or AgeOnly was false then. The lower one applies, in case the limit was raised.
	MaxAge, Noted int64
	// WrittenAt is the server time of the known revision, or any later time before the first possibly missing message.
	// Now is the current server time. 0 means unknown.
	WrittenAt, Now int64
}

// GapHoldsNoEviction reports whether every message in the gap is too young to have aged out, and so was superseded by
// one still to be delivered. Half of the age limit is a margin for clock steps and leader changes. It returns false if
// Now is before WrittenAt.
func GapHoldsNoEviction(g GapAge) bool {
	limit := min(g.MaxAge, g.Noted)
	if !g.AgeOnly || limit <= 0 || g.WrittenAt <= 0 || g.Now < g.WrittenAt {
		return false
	}
	return g.Now-g.WrittenAt <= limit/2
}
