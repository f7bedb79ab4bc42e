package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/fold/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// TestListingAuditIsPendingUntilTheLogIsReadAgain: a watch that goes on where a lost re-list ended asks for the reading, too. It
// settles the re-list, and only that, of a log that was never seen to evict.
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

// TestEvictionIsRememberedFromABatch: what was received says that values aged out.
func TestEvictionIsRememberedFromABatch(t *testing.T) {
	m := watching(t, mending())
	s := received(1, 6)
	s.Batch.Evicted = true
	f := one(1, kv.Cursor{Version: kv.Revision(6), SeenEvicting: true}, kv.PendingAudit{})
	does(t, m, s, machine.RunHooks{Flush: f}, room)
}
