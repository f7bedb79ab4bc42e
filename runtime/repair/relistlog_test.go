package repair

import (
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// TestRelistNotesItsLog: a fold without a recorded log records the one that its rows were compared with. Otherwise the re-list
// could be of a re-created bucket, and leave rows that only the old one had.
func TestRelistNotesItsLog(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	changeLog(t, g, protocol.CauseReplaced, 20, 0)
	q := g.request(protocol.CauseNoCursor)
	q.Cursor, q.Known = kv.Cursor{}, kv.LogIdentity{}
	out, err := g.repair(t, q)
	if err != nil || !out.Relist || out.Known.CreatedUnixNano != createdOf(t, g) {
		t.Errorf("repair: %+v, %v", out, err)
	}
}
