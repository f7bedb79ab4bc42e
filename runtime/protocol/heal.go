package protocol

// FleetPermitSeen is the input of FleetPermitApplies. Times are the server's, in Unix nanoseconds.
type FleetPermitSeen struct {
	// To is the log's end at the time Issued, when an operator permitted all folds to adopt it.
	To     Position
	Issued int64
	// Fold is the position of a fold that a changed log has stopped, and Written the time of the last message that it
	// applied, or 0.
	Fold    Position
	Written int64
	// Log is the log's end now.
	Log Position
}

// FleetPermitApplies reports whether a fleet's permit allows a stopped fold to replace its rows with the log's. The log must be
// the one that the operator saw, and no shorter. The permit is never removed, since a fold may be down for any time. So it
// does not apply to a fold that has read that log to its end, or any later write: another loss has stopped such a fold.
func FleetPermitApplies(s FleetPermitSeen) bool {
	if s.To.Log == 0 || s.Log.Log != s.To.Log || s.Log.Revision < s.To.Revision {
		return false
	}
	return s.Fold != s.To && s.Written <= s.Issued
}

// The functions below compare doubts. The doubt of a fold or an artifact is the revision up to which it may lack updates that
// the log has evicted, or 0 if it missed none.

// ExportYields reports whether a fold leaves an export to a peer that is running. A peer without doubt goes first. After
// it come those with the doubt of the newest artifact, since a lower doubt may also be that of a fold that began with no rows.
func ExportYields(own, peer, artifact uint64) bool {
	return own != 0 && peer != own && (peer == 0 || peer == artifact)
}

// ExportImproves reports whether a fold may replace the newest artifact when no peer goes first. A fold with another doubt
// leaves it alone for as long as it is usable, since its exporter may only be restarting.
func ExportImproves(own, artifact uint64, usable bool) bool {
	return own == 0 || own == artifact || !usable
}

// RowUnseenByExporter reports whether a row that an artifact lacks may have left the log before its exporter read it. The
// artifact is then no proof of a delete. A row that the fold has not marked as unconfirmed was still in the log at the
// fold's own doubt, and so at any earlier one.
func RowUnseenByExporter(row uint64, unconfirmed bool, fold, artifact uint64) bool {
	return artifact != 0 && row <= artifact && (unconfirmed || fold < artifact)
}
