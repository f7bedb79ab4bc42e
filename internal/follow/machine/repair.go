package machine

import (
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// repairState tracks a repair from the end of a watch to the opening of the next.
type repairState struct {
	step    repairStep
	end     End // why it is needed
	err     error
	since   kv.PendingAudit // audit reasons that arose since it started
	outcome Repaired
}

// repairStep lists the steps of a repair, in order.
type repairStep uint8

const (
	repairNone       repairStep = iota
	repairNeeded                // it starts once the queue is flushed
	repairRunning               // a Repair is outstanding
	repairDecided               // its outcome is adopted once its changes are flushed
	repairCommitting            // a watch opens once the outcome is committed
)

// auditState tracks the next audit, or the running one.
type auditState struct {
	step     auditStep
	stale    bool // a repair or a new watch started since it did, so its result is ignored
	asked    bool // an audit is wanted, whatever is pending
	unproven bool // no listing can clear the pending audit
	// laterGap is the last revision of a gap that did not advance PendingAudit.At, or 0 if there is none.
	laterGap uint64
}

// auditStep lists the steps of an audit, in order.
type auditStep uint8

const (
	auditNone    auditStep = iota
	auditArmed             // its timer runs
	auditDue               // it starts once a watch has caught up
	auditRunning           // an Audit is outstanding
)

// Repairing reports whether a Repair is outstanding.
func (m *M) Repairing() bool { return m.repair.step == repairRunning }

// TakingOver reports whether the outstanding ApplyStore commits a repair's outcome.
func (m *M) TakingOver() bool { return m.repair.step == repairCommitting }

// SeenEvicting reports whether an eviction of current values has been seen, even if that is not committed yet.
func (m *M) SeenEvicting() bool { return m.seen.SeenEvicting }

// PendingAudit returns the committed pending audit, and whether no listing can clear it.
func (m *M) PendingAudit() (pendingAudit kv.PendingAudit, unproven bool) {
	return m.storedAudit, m.audit.unproven && m.storedAudit.Why != 0
}

// begin opens a watch after the last revision received. Without a cursor a repair runs first.
func (m *M) begin(out []Effect) []Effect {
	if m.seen.IsNone() && m.cfg.CanRepair {
		m.needRepair(EndNoCursor, nil)
		return out
	}
	return m.openWatch(OpenWatch{After: m.seen}, out)
}

func (m *M) needRepair(end End, err error) {
	m.repair.step, m.repair.end, m.repair.err = repairNeeded, end, err
}

func (m *M) startRepair(out []Effect) []Effect {
	m.doubts.auditCanceled()
	m.repair.step, m.repair.since, m.audit.stale = repairRunning, kv.PendingAudit{}, true
	return append(out, Repair{Committed: m.committed, PendingAudit: m.pendingAudit, End: m.repair.end, Err: m.repair.err})
}

func (m *M) openWatch(w OpenWatch, out []Effect) []Effect {
	m.watch.relisting = w.Relist || w.After.IsNone()
	return append(out, w)
}

// retention records, permanently, that the log has evicted current values.
func (m *M) retention(evicted bool) {
	m.seen.SeenEvicting = m.seen.SeenEvicting || evicted
}

// needAudit adds reasons to the pending audit. Those that arise during a repair remain after it.
func (m *M) needAudit(why kv.AuditReason, at uint64) {
	m.repair.since = m.repair.since.Add(why, at)
	if !protocol.GapMovesAudit(m.seen.SeenEvicting && m.pendingAudit.Why&kv.AuditListing != 0, why&kv.AuditListing != 0) {
		if why != 0 {
			m.audit.laterGap = max(m.audit.laterGap, at, m.seen.Revision())
		}
		at = 0
	}
	m.pendingAudit = m.pendingAudit.Add(why, at)
	m.audit.asked = m.audit.asked || why != 0 && m.cfg.AuditsUnproven && (m.audit.unproven || m.audit.step == auditRunning)
}

// laterGapOf returns auditState.laterGap for a pending audit that was stored with a cursor.
func laterGapOf(pending kv.PendingAudit, cursor kv.Cursor) uint64 {
	if pending.Why&kv.AuditListing == 0 || pending.Why == kv.AuditListing {
		return 0
	}
	return cursor.Revision()
}

// listed clears AuditListing once a re-list has finished without any eviction.
func (m *M) listed(whole bool) {
	if !whole || m.phase != PhaseWatching || !m.watch.caughtUp {
		return
	}
	if m.pendingAudit.Why &^= kv.AuditListing; m.pendingAudit.Why == 0 {
		m.pendingAudit = kv.PendingAudit{}
	}
}

// repaired records a repair's outcome. A flush may be in progress, so commitState adopts it later.
func (m *M) repaired(in Repaired, out []Effect) []Effect {
	out = m.doubts.repaired(in, out)
	m.repair.step = repairNone
	if m.phase == PhaseStopping {
		return out
	}
	if in.Err != nil {
		m.phase, m.stopWith = PhaseStopping, in.Err
		return out
	}
	m.phase = PhaseOpening
	m.watch.headKnown = false
	m.audit.unproven = false
	m.retention(in.Cursor.SeenEvicting)
	m.repair.step, m.repair.outcome = repairDecided, in
	return out
}

// takeOver adopts a repair's outcome, which is committed atomically before the next watch opens. Only here can the
// cursor go back: to none, when the fold moves to another log.
func (m *M) takeOver() {
	r, evicted := &m.repair, m.seen.SeenEvicting
	m.seen = r.outcome.Cursor
	m.retention(evicted)
	m.pendingAudit = r.outcome.PendingAudit.Add(r.since.Why, r.since.At)
	m.audit.laterGap = laterGapOf(m.pendingAudit, m.seen)
	r.step = repairCommitting
}

// injected queues changes for a flush of their own. They never move the cursor, whatever their versions.
func (m *M) injected(b Batch) {
	b.High, b.HighMillis, b.Frontier, b.Alone = kv.Version{}, 0, 0, true
	m.enqueue(b)
}

// commitState commits a changed cursor or pending audit when there are no updates to carry it, and then opens the watch
// that follows a repair.
func (m *M) commitState(out []Effect) []Effect {
	r, tookOver := &m.repair, false
	switch {
	case r.step >= repairDecided && m.phase != PhaseOpening: // a shutdown drops the outcome
		r.step = repairNone
	case r.step == repairDecided:
		m.takeOver()
		tookOver = true
	}
	want := m.committed
	if r.step == repairCommitting {
		want = m.seen
	}
	want.SeenEvicting = m.seen.SeenEvicting
	switch {
	case want != m.committed || m.pendingAudit != m.storedAudit || tookOver && r.outcome.NewLog:
		m.flush, m.stage = Flush{Cursor: want, PendingAudit: m.pendingAudit}, stageStore
		if !m.cfg.HasStore {
			return m.flushDone(out)
		}
		out = append(out, ApplyStore{Flush: m.flush})
		if tookOver {
			out = m.doubts.gaps.replace(r.outcome.WholeLog, out)
		}
	case r.step == repairCommitting:
		r.step = repairNone
		return m.openWatch(OpenWatch{After: m.seen, Relist: r.outcome.Relist}, out)
	}
	return out
}

func (m *M) audited(in Audited, out []Effect) []Effect {
	out = m.doubts.audited(in, out)
	m.audit.step = auditNone
	m.audit.asked = m.audit.asked || m.cfg.AuditsUnproven && (m.audit.stale || in.Err != nil)
	switch {
	case m.audit.stale:
	case in.Contradiction != nil:
		if m.phase == PhaseWatching {
			out = append(out, CloseWatch{})
			return m.watchGone(EndLogChanged, in.Contradiction, out)
		}
	case in.Unproven:
		m.audit.unproven = true
	case in.Err == nil && protocol.AuditSettles(in.Before, m.pendingAudit.At):
		m.pendingAudit = kv.PendingAudit{}
	}
	return out
}

// settled removes the doubts that a peer's rows as of PendingAudit.At or later cover. Beside AuditListing, the others
// may be later.
func (m *M) settled(asOf uint64, inherited kv.AuditReason) {
	if m.pendingAudit.Why&kv.AuditListing != 0 && asOf < m.audit.laterGap {
		inherited |= m.pendingAudit.Why &^ kv.AuditListing
	}
	m.audit.laterGap = 0
	m.pendingAudit = kv.PendingAudit{}.Add(inherited, m.seen.Revision())
}

// LostUpTo returns the last revision that the fold may have missed by an eviction, even if that is not committed yet.
// It is 0 if there is none.
func (m *M) LostUpTo() uint64 {
	if m.pendingAudit.Why&kv.AuditListing == 0 {
		return m.doubts.UnmarkedTo
	}
	return max(m.pendingAudit.At, m.doubts.UnmarkedTo, 1)
}

// filled removes the doubts that peers have settled. A later loss keeps them all.
func (m *M) filled(in Filled, out []Effect) []Effect {
	if m.LostUpTo() > in.AsOf || m.repair.step != repairNone {
		return out
	}
	if in.Checked && m.doubts.UnmarkedTo != 0 {
		m.doubts.UnmarkedTo = 0
		out = append(out, RowsMarked{})
	}
	if in.Whole && m.doubts.UnmarkedTo == 0 && m.pendingAudit.At <= in.AsOf {
		m.settled(in.AsOf, in.Inherited)
	}
	return out
}

// scheduleAudit arms the timer of a pending audit, and starts the audit when it is due.
func (m *M) scheduleAudit(out []Effect) []Effect {
	a, pending := &m.audit, m.storedAudit.Why != 0
	if a.step == auditDue && !pending && !a.asked { // a later audit waits for its own timer
		a.step = auditNone
	}
	wanted := pending && !a.unproven || a.asked
	if !wanted || !m.cfg.CanRepair || m.phase != PhaseWatching || !m.watch.caughtUp {
		return out
	}
	switch a.step {
	case auditNone:
		a.step = auditArmed
		out = append(out, Arm{Timer: TimerAudit})
	case auditDue:
		a.step, a.stale = auditRunning, false
		a.asked = m.cfg.AuditsUnproven && m.pendingAudit != m.storedAudit
		m.doubts.auditBegan()
		out = append(out, Audit{Committed: m.committed, PendingAudit: m.storedAudit, MarkUpTo: m.doubts.UnmarkedTo})
	}
	return out
}
