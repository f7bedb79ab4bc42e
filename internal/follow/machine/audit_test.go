package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

func TestAuditSettles(t *testing.T) {
	m := auditing(t)
	f := alone(at5, kv.PendingAudit{})
	does(t, m, machine.Audited{Before: 5}, machine.ApplyStore{Flush: f}, hold)
	does(t, m, storeOK, machine.Committed{Flush: f})
	if pendingAudit, _ := m.PendingAudit(); pendingAudit != f.PendingAudit {
		t.Errorf("pending audit %v", pendingAudit)
	}
	does(t, m, auditDue)
}

func TestAuditThatSettlesNothing(t *testing.T) {
	for _, in := range []machine.Audited{{Before: 4}, {Before: 9, Err: errBoom}} {
		m := auditing(t)
		does(t, m, in, hold)
		does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: marked})
	}
}

// TestAuditOfWhatCameLater: a reason for an audit that is later than the audit's start stays pending.
func TestAuditOfWhatCameLater(t *testing.T) {
	m := auditing(t)
	later := kv.PendingAudit{Why: kv.AuditMarkers, At: 6}
	f := one(1, kv.CursorAt(6), later)
	s := machine.Batch{ID: 1, Updates: 1, High: kv.Revision(6), AuditReasons: kv.AuditMarkers}
	does(t, m, machine.Received{Batch: s}, machine.RunHooks{Flush: f}, room)
	does(t, m, machine.Audited{Before: 5}, hold)
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f, Moved: true})
	does(t, m, auditDue, machine.Audit{Committed: f.Cursor, PendingAudit: later})
	does(t, m, machine.Audited{Before: 6}, machine.ApplyStore{Flush: alone(f.Cursor, kv.PendingAudit{})}, hold)
}

// TestAuditTimerOfAMarkThatIsGone: a timer that fires after its audit was settled does not start an audit for a later reason.
func TestAuditTimerOfAMarkThatIsGone(t *testing.T) {
	m := auditing(t)
	does(t, m, machine.Audited{Before: 5}, machine.ApplyStore{Flush: alone(at5, kv.PendingAudit{})}, hold)
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, kv.PendingAudit{})})
	does(t, m, auditDue)
	does(t, m, machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: 5}, machine.ApplyStore{Flush: alone(at5, marked)})
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, marked)}, hold)
}

func TestAuditProvesNothing(t *testing.T) {
	m := auditing(t)
	does(t, m, machine.Audited{Before: 5, Unproven: true})
	if pendingAudit, unproven := m.PendingAudit(); pendingAudit != marked || !unproven {
		t.Errorf("pending audit %v, unproven %v", pendingAudit, unproven)
	}
	does(t, m, expired, closed, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndExpired, Err: errBoom})
	does(t, m, machine.Repaired{Cursor: at5, PendingAudit: marked}, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5}, hold, room)
}

// TestAuditContradicts: the log was replaced, and a repair starts as soon as no effect is in progress.
func TestAuditContradicts(t *testing.T) {
	m := auditing(t)
	does(t, m, machine.Audited{Contradiction: errBoom, Err: errBoom}, closed)
	f := one(1, kv.CursorAt(6), marked)
	does(t, m, received(1, 6), machine.RunHooks{Flush: f})
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f, Moved: true}, machine.Repair{Committed: f.Cursor, PendingAudit: marked, End: machine.EndLogChanged, Err: errBoom})

	m = auditing(t)
	does(t, m, machine.Audited{Contradiction: errBoom}, closed)
	does(t, m, lost, machine.Repair{Committed: at5, PendingAudit: marked, End: machine.EndLogChanged, Err: errBoom})
}

// TestAuditContradictsWithoutAWatch: the next audit will find the contradiction again.
func TestAuditContradictsWithoutAWatch(t *testing.T) {
	m := auditing(t)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, machine.Audited{Contradiction: errBoom})
	does(t, m, openDue, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5}, hold, room)
}

// TestAuditBesideANewWatch: while an audit from the time of a lost watch is running, no second one starts. It settles nothing,
// because the log may have lost its end, and with it what was listed.
func TestAuditBesideANewWatch(t *testing.T) {
	m := auditing(t)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5}, room)
	does(t, m, machine.Audited{Before: 5}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: marked})
	does(t, m, machine.Audited{Before: 5}, machine.ApplyStore{Flush: alone(at5, kv.PendingAudit{})}, hold)
}

// TestAuditWaits: an audit waits until the watch has caught up and its reason is committed, and runs only if audits are enabled.
func TestAuditWaits(t *testing.T) {
	m := begin(t, mending(), at5, marked, machine.OpenWatch{After: at5})
	does(t, m, machine.Opened{Head: 6, Backlog: 1}, room)
	f := one(1, kv.CursorAt(6), marked)
	does(t, m, received(1, 6), machine.RunHooks{Flush: f}, room)
	does(t, m, hooksOK, machine.ApplyStore{Flush: f})
	does(t, m, storeOK, machine.Committed{Flush: f, Moved: true}, machine.CaughtUp{Cursor: f.Cursor, First: true}, hold)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, auditDue)
	does(t, m, openDue, machine.OpenWatch{After: f.Cursor})
	does(t, m, machine.Opened{Head: 6}, machine.CaughtUp{Cursor: f.Cursor}, machine.Audit{Committed: f.Cursor, PendingAudit: marked}, room)

	m = watching(t, mending())
	does(t, m, machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: 5}, machine.ApplyStore{Flush: alone(at5, marked)})
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, marked)}, hold)

	cfg := mending()
	cfg.CanRepair = false
	m = begin(t, cfg, at5, marked, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5, First: true}, room)
}

func TestShutdownBesideAnAudit(t *testing.T) {
	m := auditing(t)
	does(t, m, machine.Shutdown{}, closed)
	does(t, m, machine.Audited{Before: 5}, machine.ApplyStore{Flush: alone(at5, kv.PendingAudit{})})
	does(t, m, lost)
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, kv.PendingAudit{})}, closed, machine.Stop{Cursor: at5})
}
