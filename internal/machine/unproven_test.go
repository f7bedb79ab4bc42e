package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
)

var (
	askAudit   = machine.RetentionRead{Audit: true}
	newGap     = machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: 5}
	auditOf5   = machine.Audit{Committed: at5, PendingAudit: marked}
	rowsMarked = machine.Audited{Before: 5, Unproven: true, Marked: true}
	incomplete = kv.PendingAudit{Why: kv.AuditListing, At: marked.At}
)

// continuing is auditing with AuditsUnproven.
func continuing(t *testing.T) *machine.M {
	t.Helper()
	cfg := mending()
	cfg.AuditsUnproven = true
	m := begin(t, cfg, at5, marked, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5, First: true}, hold, room)
	does(t, m, auditDue, auditOf5)
	return m
}

// stores takes an input that changes only the pending audit, and commits that.
func stores(t *testing.T, m *machine.M, in machine.Input, want kv.PendingAudit, also ...machine.Effect) {
	t.Helper()
	does(t, m, in, append(fx{machine.ApplyStore{Flush: alone(at5, want)}}, also...)...)
	does(t, m, storeOK, machine.Committed{Flush: alone(at5, want)})
}

func TestAuditOnRequestRunsOnce(t *testing.T) {
	m := watching(t, mending())
	does(t, m, askAudit, hold)
	does(t, m, askAudit)
	does(t, m, auditDue, machine.Audit{Committed: at5})
	does(t, m, machine.Audited{Before: 5})
	does(t, m, auditDue)
}

func TestRequestDuringAnAuditGetsAnother(t *testing.T) {
	m := auditing(t)
	does(t, m, askAudit)
	does(t, m, machine.Audited{Unproven: true}, hold)
	does(t, m, auditDue, auditOf5)
}

func TestRequestWaitsForAWatch(t *testing.T) {
	m := begin(t, mending(), at5, kv.PendingAudit{}, machine.OpenWatch{After: at5})
	does(t, m, askAudit)
	does(t, m, opened5, machine.CaughtUp{Cursor: at5, First: true}, hold, room)
}

func TestNewReasonIsAuditedAlthoughUnproven(t *testing.T) {
	m := continuing(t)
	does(t, m, machine.Audited{Unproven: true})
	does(t, m, machine.RetentionRead{Head: 5})
	does(t, m, newGap, hold)
	does(t, m, auditDue, auditOf5)

	m = auditing(t) // without AuditsUnproven
	does(t, m, machine.Audited{Unproven: true})
	does(t, m, newGap)
}

func TestUnprovenAuditIsRepeatedUntilItSucceeds(t *testing.T) {
	m := continuing(t)
	does(t, m, machine.Audited{Unproven: true})
	does(t, m, askAudit, hold)
	does(t, m, auditDue, auditOf5)
	does(t, m, machine.Audited{Err: errBoom}, hold)
	does(t, m, auditDue, auditOf5)
	does(t, m, lost, closed, machine.Arm{Timer: machine.TimerOpen})
	does(t, m, openDue, machine.OpenWatch{After: at5})
	does(t, m, opened5, machine.CaughtUp{Cursor: at5}, room)
	does(t, m, rowsMarked, hold) // it began beside the lost watch
	does(t, m, auditDue, auditOf5)
	does(t, m, machine.Audited{Unproven: true})
}

func TestMarksLeaveTheDoubtAboutMissingRows(t *testing.T) {
	m := continuing(t)
	stores(t, m, rowsMarked, incomplete)
	if _, unproven := m.PendingAudit(); !unproven {
		t.Error("the pending audit is not unproven")
	}

	// An artifact settles it, and a later reason gets an ordinary audit.
	does(t, m, askAudit, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: incomplete})
	stores(t, m, machine.Audited{Before: 5}, kv.PendingAudit{}, hold)
	stores(t, m, newGap, marked)
	if _, unproven := m.PendingAudit(); unproven {
		t.Error("a new reason is unproven before its audit")
	}
}

func TestMarksThatMayBeTooFewClearNothing(t *testing.T) {
	does(t, continuing(t), machine.Audited{Before: marked.At - 1, Unproven: true, Marked: true})

	m := continuing(t)
	does(t, m, newGap) // at the same revision, but perhaps after the listing
	does(t, m, rowsMarked, hold)
	does(t, m, auditDue, auditOf5)
	stores(t, m, rowsMarked, incomplete)
}

// The audit gets the committed reasons, so one that starts before a new reason is committed does not cover it.
func TestReasonThatIsNotCommittedGetsItsOwnAudit(t *testing.T) {
	m := continuing(t)
	stores(t, m, rowsMarked, incomplete)
	both := alone(at5, incomplete.Add(kv.AuditMarkers, 5))
	does(t, m, newGap, machine.ApplyStore{Flush: both}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: incomplete})
	does(t, m, storeOK, machine.Committed{Flush: both})
	does(t, m, machine.Audited{Unproven: true}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: both.PendingAudit})
}
