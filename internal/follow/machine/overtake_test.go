package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// TestRepairForWantOfACursorWaits: a watch without a cursor delivered updates, and was lost before the cursor moved. They are
// committed before the next repair is requested.
func TestRepairForWantOfACursorWaits(t *testing.T) {
	m := begin(t, mending(), kv.Cursor{}, kv.PendingAudit{}, machine.Repair{End: machine.EndNoCursor})
	does(t, m, machine.Repaired{Relist: true}, machine.OpenWatch{Relist: true})
	does(t, m, machine.Opened{Head: 3, Backlog: 3}, room)
	f := one(1, kv.Cursor{}, kv.PendingAudit{})
	does(t, m, machine.Received{Batch: machine.Batch{ID: 1, Updates: 1}}, machine.RunHooks{Flush: f}, room)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue)
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f}, machine.Repair{End: machine.EndNoCursor})
}

// TestOutcomeWaitsForTheFlush: a repair's outcome is committed whole, after the flush that was in progress.
func TestOutcomeWaitsForTheFlush(t *testing.T) {
	m := repairing(t)
	memo, moved := alone(at5memo, kv.PendingAudit{}), alone(kv.Cursor{Version: kv.Revision(9), SeenEvicting: true}, marked)
	does(t, m, evicted, machine.ApplyStore{Flush: memo})
	does(t, m, machine.Repaired{Cursor: kv.CursorAt(9), PendingAudit: marked, Relist: true})
	does(t, m, storeOK, machine.Committed{Flush: memo, Moved: true}, machine.ApplyStore{Flush: moved})
	does(t, m, storeOK, machine.Committed{Flush: moved, Moved: true}, machine.OpenWatch{After: moved.Cursor, Relist: true})
}

// TestShutdownDropsAnOutcome: if a repair's cursor can no longer be committed, neither is its pending audit, and the old cursor
// keeps the old one.
func TestShutdownDropsAnOutcome(t *testing.T) {
	m := begin(t, mending(), at5, marked, machine.OpenWatch{After: at5})
	does(t, m, machine.OpenFailed{End: machine.EndExpired, Err: errBoom}, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndExpired, Err: errBoom})
	memo := alone(at5memo, marked)
	does(t, m, evicted, machine.ApplyStore{Flush: memo})
	does(t, m, machine.Repaired{Relist: true, NewLog: true})
	does(t, m, machine.Shutdown{}, closed)
	does(t, m, storeOK, machine.Committed{Flush: memo, Moved: true}, closed, machine.Stop{Cursor: at5memo})
}

// TestOutcomeBesideInjected: changes that were queued before a repair ended are committed under the old cursor and pending audit.
func TestOutcomeBesideInjected(t *testing.T) {
	m := begin(t, mending(), at5, marked, machine.OpenWatch{After: at5})
	does(t, m, machine.OpenFailed{End: machine.EndExpired, Err: errBoom}, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndExpired, Err: errBoom})
	f, next := one(1, at5, marked), one(2, at5, marked)
	does(t, m, machine.Injected{Batch: machine.Batch{ID: 1, Updates: 1}}, machine.RunHooks{Flush: f})
	does(t, m, machine.Injected{Batch: machine.Batch{ID: 2, Updates: 1}})
	does(t, m, machine.Repaired{Cursor: kv.CursorAt(9)})
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f}, machine.RunHooks{Flush: next})
	does(t, m, hooksOK, machine.ApplyStore{Flush: next})
	does(t, m, storeOK, machine.Committed{Flush: next}, machine.ApplyStore{Flush: alone(kv.CursorAt(9), kv.PendingAudit{})})
}

// TestMarkBesideARepair: a repair settles only the audit reasons in its request, not those added since.
func TestMarkBesideARepair(t *testing.T) {
	m := begin(t, mending(), at5, marked, machine.OpenWatch{After: at5})
	does(t, m, machine.OpenFailed{End: machine.EndExpired, Err: errBoom}, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndExpired, Err: errBoom})
	told := alone(at5, kv.PendingAudit{Why: kv.AuditMarkers | kv.AuditListing, At: 7})
	does(t, m, machine.RetentionRead{AuditReasons: kv.AuditListing, Head: 7}, machine.ApplyStore{Flush: told})
	does(t, m, machine.Repaired{Cursor: kv.CursorAt(9)})
	f := alone(kv.CursorAt(9), kv.PendingAudit{Why: kv.AuditListing, At: 7})
	does(t, m, storeOK, machine.Committed{Flush: told}, machine.ApplyStore{Flush: f})
}

// overtaken returns a machine whose audit has been running since before a repair, with the pending audit that the repair left.
func overtaken(t *testing.T) *machine.M {
	t.Helper()
	m := auditing(t)
	does(t, m, expired, closed, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndExpired, Err: errBoom})
	f := alone(kv.CursorAt(3), kv.PendingAudit{Why: kv.AuditListing, At: 3})
	does(t, m, machine.Repaired{Cursor: f.Cursor, PendingAudit: f.PendingAudit, NewLog: true}, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f, Moved: true}, machine.OpenWatch{After: f.Cursor})
	does(t, m, machine.Opened{Head: 3}, machine.CaughtUp{Cursor: f.Cursor, Relisted: true}, room)
	return m
}

// TestAuditIsOvertakenByARepair: the audit saw the earlier log and fold, so its result is ignored. That of the next audit counts.
func TestAuditIsOvertakenByARepair(t *testing.T) {
	for _, in := range []machine.Audited{{Before: 5}, {Before: 5, Unproven: true}, {Contradiction: errBoom}, {Err: errBoom}} {
		m := overtaken(t)
		does(t, m, in, hold)
		if pendingAudit, unproven := m.PendingAudit(); pendingAudit.Why != kv.AuditListing || unproven {
			t.Errorf("after %+v: pending audit %v, unproven %v", in, pendingAudit, unproven)
		}
		c := kv.CursorAt(3)
		does(t, m, auditDue, machine.Audit{Committed: c, PendingAudit: kv.PendingAudit{Why: kv.AuditListing, At: 3}})
		does(t, m, machine.Audited{Before: 3}, machine.ApplyStore{Flush: alone(c, kv.PendingAudit{})}, hold)
	}
}

// TestAuditIsOvertakenByAWatchWithAuditReasons: the audit's listing may be of the log before the watch.
func TestAuditIsOvertakenByAWatchWithAuditReasons(t *testing.T) {
	m := auditing(t)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue, machine.OpenWatch{After: at5})
	both := kv.PendingAudit{Why: kv.AuditMarkers | kv.AuditIdentity, At: 5}
	f := alone(at5, both)
	does(t, m, machine.Opened{Head: 5, AuditReasons: kv.AuditIdentity}, machine.CaughtUp{Cursor: at5}, machine.ApplyStore{Flush: f}, room)
	does(t, m, storeOK, machine.Committed{Flush: f})
	does(t, m, machine.Audited{Before: 5}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: both})
}

// TestBulkAcrossWatches: bulk flushes are reported when the fold next catches up, with any watch, and only then.
func TestBulkAcrossWatches(t *testing.T) {
	m := begin(t, mending(), at5, kv.PendingAudit{}, machine.OpenWatch{After: at5})
	does(t, m, machine.Opened{Head: 16, Backlog: 11}, machine.Receive{Max: 10, MaxBytes: 100, Gather: true})
	f := flush{Batches: []uint64{1}, Updates: 10, Cursor: kv.CursorAt(15), Bulk: true}
	bulk := machine.Batch{ID: 1, Updates: 10, High: kv.Revision(15)}
	gather := machine.Receive{Max: 10, MaxBytes: 100, Gather: true}
	does(t, m, machine.Received{Batch: bulk}, machine.RunHooks{Flush: f}, gather)
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f, Moved: true})
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue, machine.OpenWatch{After: f.Cursor})
	does(t, m, machine.Opened{Head: 16, Backlog: 1}, room)
	last := one(2, kv.CursorAt(16), kv.PendingAudit{})
	does(t, m, received(2, 16), machine.RunHooks{Flush: last}, room)
	does(t, m, hooksOK, machine.ApplyStore{Flush: last})
	does(t, m, storeOK, machine.Committed{Flush: last, Moved: true}, machine.CaughtUp{Cursor: last.Cursor, First: true, Bulk: true})
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue, machine.OpenWatch{After: last.Cursor})
	does(t, m, machine.Opened{Head: 16}, machine.CaughtUp{Cursor: last.Cursor}, room)
}
