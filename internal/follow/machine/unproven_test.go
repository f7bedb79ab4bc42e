package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

var (
	askAudit = machine.RetentionRead{Audit: true}
	newGap   = machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: 5}
	auditOf5 = machine.Audit{Committed: at5, PendingAudit: marked}
	// A peer has all that the fold missed, but may lack evicted values.
	inherits   = machine.Filled{AsOf: 5, Whole: true, Inherited: kv.AuditListing}
	incomplete = kv.PendingAudit{Why: kv.AuditListing, At: marked.At}
)

// continuing returns the machine of auditing, with AuditsUnproven.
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
	does(t, m, machine.Audited{Unproven: true}, hold) // it began beside the lost watch
	does(t, m, auditDue, auditOf5)
	does(t, m, machine.Audited{Unproven: true})
}

// On a log that has evicted values, a gap after the last loss neither holds up a peer's rows nor is settled by them.
func TestOrdinaryGapLeavesTheAuditAtTheLastLoss(t *testing.T) {
	cfg, at := mending(), at5
	cfg.AuditsUnproven, at.SeenEvicting = true, true
	lost := kv.PendingAudit{Why: kv.AuditListing, At: 3}
	both, rest := lost.Add(kv.AuditMarkers, 3), kv.PendingAudit{Why: kv.AuditMarkers, At: 5}
	m := begin(t, cfg, at, lost, machine.OpenWatch{After: at})
	does(t, m, opened5, machine.CaughtUp{Cursor: at, First: true, Relisted: true}, hold, room)
	does(t, m, newGap, machine.ApplyStore{Flush: alone(at, both)})
	does(t, m, storeOK, machine.Committed{Flush: alone(at, both)})
	does(t, m, auditDue, machine.Audit{Committed: at, PendingAudit: both})
	does(t, m, machine.Filled{AsOf: 3, Whole: true}, machine.ApplyStore{Flush: alone(at, rest)})
}

// The audit gets the committed reasons, so one that starts before a new reason is committed does not cover it.
func TestReasonThatIsNotCommittedGetsItsOwnAudit(t *testing.T) {
	m := continuing(t)
	does(t, m, machine.Audited{Unproven: true})
	stores(t, m, inherits, incomplete)
	both := alone(at5, incomplete.Add(kv.AuditMarkers, 5))
	does(t, m, newGap, machine.ApplyStore{Flush: both}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: incomplete})
	does(t, m, storeOK, machine.Committed{Flush: both})
	does(t, m, machine.Audited{Unproven: true}, hold)
	does(t, m, auditDue, machine.Audit{Committed: at5, PendingAudit: both.PendingAudit})
}
