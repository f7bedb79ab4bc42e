package machine

import (
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Repairing reports whether a Repair is outstanding.
func (m *M) Repairing() bool { return m.repairing }

// TakingOver reports whether the outstanding ApplyStore commits a repair's outcome.
func (m *M) TakingOver() bool { return m.reopen }

// SeenEvicting reports whether an eviction of current values has been seen, even if that is not committed yet.
func (m *M) SeenEvicting() bool { return m.seenEvicting }

// PendingAudit returns the committed pending audit, and whether no listing can clear it.
func (m *M) PendingAudit() (pendingAudit kv.PendingAudit, unproven bool) {
	return m.storedAudit, m.unproven && m.storedAudit.Why != 0
}

// begin opens a watch after the last revision received. Without a cursor a repair runs first.
func (m *M) begin(out []Effect) []Effect {
	if m.seen.IsNone() && m.cfg.CanRepair {
		m.ended, m.end, m.endKind = true, nil, EndNoCursor
		return out
	}
	return m.openWatch(OpenWatch{After: m.seen}, out)
}

func (m *M) repair(out []Effect) []Effect {
	m.repairing, m.since, m.auditStale = true, kv.PendingAudit{}, true
	return append(out, Repair{Committed: m.committed, PendingAudit: m.pendingAudit, End: m.endKind, Err: m.end})
}

func (m *M) openWatch(w OpenWatch, out []Effect) []Effect {
	m.relisting = w.Relist || w.After.IsNone()
	return append(out, w)
}

// retention records, permanently, that the log has evicted current values.
func (m *M) retention(evicted bool) {
	m.seenEvicting = m.seenEvicting || evicted
	m.seen.SeenEvicting = m.seenEvicting
}

// needAudit adds reasons to the pending audit. Those that arise during a repair remain after it.
func (m *M) needAudit(why kv.AuditReason, at uint64) {
	m.since = m.since.Add(why, at)
	if !protocol.GapMovesAudit(m.seenEvicting && m.pendingAudit.Why&kv.AuditListing != 0, why&kv.AuditListing != 0) {
		at = 0
	}
	m.pendingAudit = m.pendingAudit.Add(why, at)
	m.auditAsked = m.auditAsked || why != 0 && m.cfg.AuditsUnproven && (m.unproven || m.auditing)
}

// listed clears AuditListing once a re-list has finished without any eviction.
func (m *M) listed(whole bool) {
	if !whole || m.seenEvicting || m.phase != PhaseWatching || !m.caughtUp {
		return
	}
	if m.pendingAudit.Why &^= kv.AuditListing; m.pendingAudit.Why == 0 {
		m.pendingAudit = kv.PendingAudit{}
	}
}

// repaired records a repair's outcome. A flush may be in progress, so commitState adopts it later.
func (m *M) repaired(in Repaired, out []Effect) []Effect {
	m.repairing = false
	if m.phase == PhaseStopping {
		return out
	}
	if in.Err != nil {
		m.phase, m.stopWith = PhaseStopping, in.Err
		return out
	}
	m.phase = PhaseOpening
	m.headKnown = false
	m.unproven = false
	m.retention(in.Cursor.SeenEvicting)
	m.decided, m.outcome = true, in
	return out
}

// takeOver adopts a repair's outcome, which is committed atomically before the next watch opens. Only here can the
// cursor go back: to none, when the fold moves to another log.
func (m *M) takeOver() {
	m.seen = m.outcome.Cursor
	m.seen.SeenEvicting = m.seenEvicting
	m.pendingAudit = m.outcome.PendingAudit.Add(m.since.Why, m.since.At)
	m.decided, m.reopen, m.newLog = false, true, m.outcome.NewLog
}

// injected queues changes for a flush of their own. They never move the cursor, whatever their versions.
func (m *M) injected(b Batch) {
	b.High, b.HighMillis, b.Frontier, b.Alone = kv.Version{}, 0, 0, true
	m.enqueue(b)
}

// commitState commits a changed cursor or pending audit when there are no updates to carry it, and then opens the watch
// that follows a repair.
func (m *M) commitState(out []Effect) []Effect {
	if m.phase != PhaseOpening {
		m.decided, m.reopen = false, false
	}
	if m.decided {
		m.takeOver()
	}
	want := m.committed
	if m.reopen {
		want = m.seen
	}
	want.SeenEvicting = m.seenEvicting
	switch {
	case want != m.committed || m.pendingAudit != m.storedAudit || m.newLog:
		m.newLog = false
		m.flush, m.stage = Flush{Cursor: want, PendingAudit: m.pendingAudit}, stageStore
		if m.cfg.HasStore {
			return append(out, ApplyStore{Flush: m.flush})
		}
		return m.flushDone(out)
	case m.reopen:
		m.reopen = false
		return m.openWatch(OpenWatch{After: m.seen, Relist: m.outcome.Relist}, out)
	}
	return out
}

func (m *M) audited(in Audited, out []Effect) []Effect {
	m.auditing = false
	m.auditAsked = m.auditAsked || m.cfg.AuditsUnproven && (m.auditStale || in.Err != nil)
	switch {
	case m.auditStale:
	case in.Contradiction != nil:
		if m.phase == PhaseWatching {
			out = append(out, CloseWatch{})
			return m.watchGone(EndLogChanged, in.Contradiction, out)
		}
	case in.Unproven:
		m.unproven = true
		if in.Settled != 0 && protocol.AuditSettles(in.Settled, m.pendingAudit.At) {
			m.settled(in.Inherited)
		}
	case in.Err == nil && protocol.AuditSettles(in.Before, m.pendingAudit.At):
		m.pendingAudit = kv.PendingAudit{}
	}
	return out
}

// settled removes the doubts that an artifact at or after PendingAudit.At covers. Beside AuditListing, the others may be later.
func (m *M) settled(inherited kv.AuditReason) {
	if m.pendingAudit.Why&kv.AuditListing != 0 {
		inherited |= m.pendingAudit.Why &^ kv.AuditListing
	}
	m.pendingAudit = kv.PendingAudit{}.Add(inherited, m.seen.Revision())
}

// audit arms the timer of a pending audit, and starts the audit when it is due.
func (m *M) audit(out []Effect) []Effect {
	wanted := m.cfg.CanRepair && (m.storedAudit.Why != 0 && !m.unproven || m.auditAsked) && m.phase == PhaseWatching && m.caughtUp
	m.auditDue = m.auditDue && (m.storedAudit.Why != 0 || m.auditAsked) // a later audit waits for its own timer
	switch {
	case !wanted || m.auditing || m.auditArmed:
	case m.auditDue:
		m.auditing, m.auditDue, m.auditStale = true, false, false
		m.auditAsked = m.cfg.AuditsUnproven && m.pendingAudit != m.storedAudit
		out = append(out, Audit{Committed: m.committed, PendingAudit: m.storedAudit})
	default:
		m.auditArmed = true
		out = append(out, Arm{Timer: TimerAudit})
	}
	return out
}
