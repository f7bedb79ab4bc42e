package follower

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// Most audits are routine. A fold can't tell a message that was overwritten from one that was removed, so it schedules an audit
// after nearly every restart on busy keys. That is a problem only if something points to a fault, or the audit does not succeed.

// auditOverdue is how long after its due time an audit may still be pending.
const auditOverdue = time.Hour

// routineUntil returns the time until which the pending audit of s counts as routine. It is zero if there is no such audit.
func (f *Follower) routineUntil(s *Status) time.Time {
	why := s.PendingAudit.Why
	if why == 0 {
		if !s.pendingSince.IsZero() {
			s.pendingSince = time.Time{}
			f.log.purgeSeen.Store(false)
		}
		return time.Time{}
	}
	if s.pendingSince.IsZero() {
		s.pendingSince = time.Now()
	}
	every := f.auditEvery()
	if why&kv.AuditListing != 0 || s.Unproven || every < 0 || f.log.purgeSeen.Load() || f.audits.failures > 1 {
		return time.Time{}
	}
	since := s.pendingSince
	if f.audits.ended.After(since) { // on busy keys, the next audit can be pending before one has ended
		since = f.audits.ended
	}
	return since.Add(every + auditOverdue)
}
