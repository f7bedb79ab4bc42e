package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// TestListingAuditIsPendingUntilTheLogIsReadAgain: a watch that continues a lost re-list also requests the log's info. That
// settles only the re-list, and only if the log was never seen to evict.
func TestListingAuditIsPendingUntilTheLogIsReadAgain(t *testing.T) {
	pendingAudit := kv.PendingAudit{Why: kv.AuditListing | kv.AuditMarkers, At: 5}
	whole := machine.RetentionRead{Whole: true, Head: 5}
	m := begin(t, mending(), at5, pendingAudit, machine.OpenWatch{After: at5})
	does(t, m, whole) // read of a watch that was before this one
	does(t, m, opened5, machine.CaughtUp{Cursor: at5, First: true, Relisted: true}, hold, room)
	does(t, m, whole, machine.ApplyStore{Flush: alone(at5, marked)})
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, marked)})

	m = begin(t, mending(), at5, kv.PendingAudit{Why: kv.AuditListing, At: 5}, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5, First: true, Relisted: true}, hold, room)
	does(t, m, whole, machine.ApplyStore{Flush: alone(at5, kv.PendingAudit{})})

	m = begin(t, mending(), at5memo, pendingAudit, machine.OpenWatch{After: at5memo})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5memo, First: true, Relisted: true}, hold, room)
	does(t, m, whole)
}

// TestEvictionIsRememberedFromABatch: a received batch shows that values aged out.
func TestEvictionIsRememberedFromABatch(t *testing.T) {
	m := watching(t, mending())
	s := received(1, 6)
	s.Batch.Evicted = true
	f := one(1, kv.Cursor{Version: kv.Revision(6), SeenEvicting: true}, kv.PendingAudit{})
	does(t, m, s, machine.RunHooks{Flush: f}, room)
}

func TestYoungLogClearsOnlyTheListing(t *testing.T) {
	young := machine.RetentionRead{Young: true}
	pendingAudit := kv.PendingAudit{Why: kv.AuditListing | kv.AuditMarkers, At: 5}
	m := begin(t, mending(), at5memo, pendingAudit, machine.OpenWatch{After: at5memo})
	does(t, m, young) // before its watch has caught up
	does(t, m, opened5, machine.CaughtUp{Cursor: at5memo, First: true, Relisted: true}, hold, room)
	does(t, m, young, machine.ApplyStore{Flush: alone(at5memo, marked)})
}

// While rows may be missing, an ordinary gap does not advance the pending audit. A peer from before that gap
// supplies the rows, but says nothing about the gap.
func TestAPeerSettlesOnlyTheGapsBeforeIt(t *testing.T) {
	for _, c := range []struct {
		asOf uint64
		want kv.PendingAudit
	}{{4, marked}, {5, kv.PendingAudit{}}} {
		missing := kv.PendingAudit{Why: kv.AuditListing, At: 3}
		both := kv.PendingAudit{Why: kv.AuditListing | kv.AuditMarkers, At: 3}

		m := begin(t, mending(), at5memo, missing, machine.OpenWatch{After: at5memo})
		does(t, m, opened5, machine.CaughtUp{Cursor: at5memo, First: true, Relisted: true}, hold, room)
		does(t, m, newGap, machine.ApplyStore{Flush: alone(at5memo, both)})
		does(t, m, storeOK, machine.Committed{Flush: alone(at5memo, both)})
		does(t, m, auditDue, machine.Audit{Committed: at5memo, PendingAudit: both})

		settled := machine.Filled{AsOf: c.asOf, Whole: true}
		does(t, m, settled, machine.ApplyStore{Flush: alone(at5memo, c.want)})
	}
}
