package settle

import "github.com/typedfold/fold/runtime/protocol"

// PermitSeen is the input of PermitApplies. Its times are the server's, in Unix nanoseconds, or 0 if unknown.
type PermitSeen struct {
	protocol.FleetPermitSeen
	// ToWritten is the time of the message at To, as the operator saw it.
	ToWritten int64
	// FoldWritten is the time of the message at Fold, as the fold applied it.
	FoldWritten int64
	// LogWritten is the time of the log's last message now.
	LogWritten int64
}

// PermitApplies is protocol.FleetPermitApplies, and also covers a fold whose cursor is the permit's revision. That is
// common: writing back what a log has lost often takes as many revisions as were lost.
//
// Such a fold may have read the permitted log to its end, and then have been stopped by another loss. It has not if it
// applied another message at that revision, or if the log still ends with the message that the operator saw.
func PermitApplies(s PermitSeen) bool {
	appliedOther := s.FoldWritten != 0 && s.FoldWritten != s.ToWritten
	unchanged := s.Log == s.To && s.LogWritten == s.ToWritten
	if s.Fold == s.To && s.ToWritten != 0 && (appliedOther || unchanged) {
		s.Fold = protocol.Position{}
	}
	return protocol.FleetPermitApplies(s.FleetPermitSeen)
}
