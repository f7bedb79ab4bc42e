package journal

import (
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The functions of this file are pure. The purge model checks them.

// Erases reports whether a change erases its key's earlier values. Only the key's purge marker does. A row that left the bucket
// without a marker may have gone by accident.
func Erases(op kv.Op) bool { return op == kv.OpPurge }

// StartsAgain reports whether a commit of a load or a repair ends the journal. A repair within one log does not, since it
// may remove the last copy of a row. loading is true until the store's first load of its log has ended.
func StartsAgain(before, after protocol.JournalPosition, loading bool) bool {
	return loading || before.Cursor == 0 || after.Cursor < before.Cursor || after.Log != before.Log
}

// Gap is the part of a log that a repair passed over. The journal has the rows before it and after it.
type Gap struct {
	From, To protocol.Moment
	// Purged is true if the repair removed a row for which the log had no marker.
	Purged bool
}

// Hides reports whether the rows at a point are unknown because of the gap. slack is as in protocol.PlanRevertNear.
func (g Gap) Hides(to protocol.Point, slack int64) bool {
	switch {
	case !to.After(g.From):
		return false
	case to.UnixNano == 0: // a purge has no revision, so it may have followed the gap's last one
		return to.Before(g.To) || g.Purged && to.Revision == g.To.Revision
	}
	return to.Before(g.To) && (g.Purged || to.UnixNano-g.From.UnixNano > slack)
}
