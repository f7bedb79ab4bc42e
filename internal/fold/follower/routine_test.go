package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestWhatEndsARoutineAudit(t *testing.T) {
	for name, change := range map[string]func(*Follower){
		"evicted values": func(f *Follower) { f.draft.PendingAudit.Why |= kv.AuditListing },
		"unproven":       func(f *Follower) { f.draft.Unproven = true },
		"audits are off": func(f *Follower) { f.cfg.Repair.AuditEvery = -1 },
		"a purge":        func(f *Follower) { f.log.purgeSeen.Store(true) },
		"audits fail":    func(f *Follower) { f.audits.failures = 2 },
		"overdue":        func(f *Follower) { f.draft.pendingSince = time.Now().Add(-2 * auditOverdue) },
	} {
		f := notRunning(kv.CursorAt(5))
		f.draft.PendingAudit.Why = kv.AuditIdentity | kv.AuditMarkers
		before := f.routineUntil(&f.draft).After(time.Now())
		change(f)
		if after := f.routineUntil(&f.draft).After(time.Now()); !before || after {
			t.Errorf("%s: routine is %v before and %v after", name, before, after)
		}
	}
}
