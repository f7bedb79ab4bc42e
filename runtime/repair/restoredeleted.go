package repair

import (
	"fmt"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps an artifact from bringing back a row that the fold has seen deleted:
//
//	revision 10   a = 1      ◄ the cursor of a stopped node
//	revision 11   delete a   ◄ the cursor of this fold, which then stops too
//	revision 12   b = 1      the other node returns; it has missed revision 11, which is evicted, and exports a and b
//
// The artifact is ahead, so a restore would take both rows. But the fold has received revision 10, and has no row a.
// The cursor counts, since the settled revision of a busy fold is far behind. If the fold has only skipped the value,
// that was outdated already.
//
// An artifact without a pending audit has missed no delete. The fold takes all of its rows, since that also repairs a
// loss of which the fold knows nothing.

// readReceived sets x.received before the artifact m is compared with the fold.
func (x *restoreRun) readReceived(m Manifest, local store.Snapshot) (err error) {
	x.received = layout.Received{}
	if m.Owed.Why == 0 {
		return nil
	}

	if x.received, err = layout.ReadPassed(local); err != nil {
		return fmt.Errorf("read the store: %w", err)
	}
	if !x.p.hasPeers() { // an earlier restore may have removed rows only because its exporter had missed them
		x.received.CompleteTo = 0
	}
	return nil
}

// sawDeleted reports whether the fold, which has no row at a store key, has applied a delete after the artifact's row.
func (x *restoreRun) sawDeleted(storeKey []byte, row uint64) bool {
	return x.received.Has(row) && x.q.Tables.KindOf(store.NATSKey(storeKey)) != protocol.RowMirrored
}
