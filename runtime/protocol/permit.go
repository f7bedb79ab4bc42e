package protocol

// PermitSeen is the input of PermitApplies.
type PermitSeen struct {
	// From is the fold's position when an operator issued the permit, and To the log's end at that time.
	From, To Position
	// Fold and Log are the same two now.
	Fold, Log Position
}

// PermitApplies reports whether a permit allows a fold to replace its rows with the log's. The log must be the one that
// the operator saw, and no shorter. The fold must not have moved, except to no cursor in that log, which is where an
// interrupted adoption leaves it.
func PermitApplies(s PermitSeen) bool {
	if s.Log.Log != s.To.Log || s.Log.Revision < s.To.Revision {
		return false
	}
	return s.Fold == s.From || s.Fold == Position{Log: s.To.Log}
}
