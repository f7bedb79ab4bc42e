package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// repairPhase is a repair's next step, in the order of package repair. Anything can happen between two steps.
type repairPhase uint8

const (
	phaseNone repairPhase = iota
	phasePlan
	phaseList       // the bucket's keys
	phaseJudge      // the log after the listing
	phaseCandidates // the artifact that there is
	phaseArrived    // the log after that, and the difference
	phaseSpare      // the bucket's keys, where the artifact lacks some
	phaseSift       // the log after that
	phaseResumes    // whether a watch would resume from it
	phaseFold       // the next change
	phaseFinish
	phaseEnd
)

var phaseNames = [...]string{"", "plan", "list", "judge", "candidates", "arrived", "spare", "sift", "resumes", "fold", "finish", "end"}

// repairRun is a repair in progress.
type repairRun struct {
	step         repairPhase
	cursor       kv.Cursor
	pendingAudit kv.PendingAudit
	none         bool // for want of a cursor
	// waits: a change is in the machine's hands.
	waits bool
	// evicted: retention was seen to have taken values.
	evicted bool
	before  logInfo // around the listing that is under way
	list    listing
	art     repairArtifact
	changes batch // to be folded
	relist  bool
	refused bool
	listed  uint8

	// Only of a repair that is wrong on purpose.
	early, late bool
	rows        rows
	back        batch
}

func (m *repairRun) appendState(out []byte) []byte {
	out = append(out, byte(m.step), flags(m.waits, m.early, m.late))
	if m.step == phaseNone && !m.early && m.back == 0 {
		return out
	}
	out = append(out, flags(m.none, m.evicted, m.before.evicts, m.art.memo, m.relist, m.refused, m.cursor.SeenEvicting),
		byte(m.cursor.Revision()), byte(m.pendingAudit.Why), byte(m.pendingAudit.At), m.before.first, m.before.last, m.before.keys,
		m.list.rank[0], m.list.rank[1], m.list.values, m.art.cursor, m.art.rows[0], m.art.rows[1], m.listed, m.rows[0], m.rows[1], byte(m.back), byte(m.back>>8))
	for n := m.changes; n != 0; n >>= 8 {
		out = append(out, byte(n))
	}
	return out
}

func (m *repairRun) String() string {
	if m.step == phaseNone {
		return ""
	}
	return fmt.Sprintf(", repair: %s, to fold %v", phaseNames[m.step], m.changes)
}

// look reads and records the log's settings.
func (w *repairWorld) look(s *repairState) logInfo {
	i := s.log.info()
	if protocol.HasEvicted(w.retention(i)) {
		s.repairer.evicted, s.repairer.cursor.SeenEvicting = true, true
	}
	return i
}

func (w *repairWorld) truth(s *repairState, i logInfo, again bool) protocol.Truth {
	r, memo := w.retention(i), s.repairer.cursor.SeenEvicting
	w.forge.truth(&r, &memo, again)
	return protocol.ListingTruth(r, memo)
}

func (w *repairWorld) plan(s *repairState, truth protocol.Truth) protocol.Plan {
	in := protocol.PlanInput{Cause: protocol.CauseExpired, Mode: w.mode, Source: w.source, Truth: truth}
	if s.repairer.none {
		in.Cause = protocol.CauseNoCursor
	}
	w.forge.plan(&in)
	return protocol.PlanRepair(in)
}

// stepRepair takes the repair's next step.
func (w *repairWorld) stepRepair(s *repairState) {
	m := &s.repairer
	switch m.step {
	case phasePlan:
		w.phasePlan(s)
	case phaseList:
		m.list, m.step = s.log.list(), phaseJudge
	case phaseJudge:
		w.phaseJudge(s)
	case phaseCandidates:
		m.art, m.step = s.art, phaseArrived
		if w.forge.logFirst {
			w.fit(s, m.before, phaseArrived)
		}
	case phaseArrived:
		w.phaseArrived(s)
	case phaseSpare:
		m.list, m.step = s.log.list(), phaseSift
	case phaseSift:
		w.phaseSift(s)
	case phaseResumes:
		w.phaseResumes(s)
	case phaseFold:
		w.phaseFold(s)
	case phaseFinish:
		m.step = phaseEnd
		w.step(s, machine.RetentionRead{Evicted: true})
	case phaseEnd:
		w.phaseEnd(s)
	}
}

func (w *repairWorld) phasePlan(s *repairState) {
	m := &s.repairer
	m.before = w.look(s)
	if !m.none && m.cursor.IsNone() { // the first watch expired
		m.evicted, m.cursor.SeenEvicting = true, true
	}
	truth := w.truth(s, m.before, false)
	if !m.none && w.startsOver(s) {
		m.relist, m.pendingAudit = true, m.pendingAudit.Add(kv.AuditListing, uint64(m.before.last))
		w.finish(s)
		return
	}
	if m.none {
		mode, source, hasData := w.mode, w.source, s.disk.rows != rows{}
		w.forge.cursorless(&mode, &source, &hasData, &truth)
		if !protocol.CursorlessStartNeedsRepair(mode, source, hasData, truth) {
			m.relist = true
			w.finish(s)
			return
		}
	}
	switch w.plan(s, truth) {
	case protocol.PlanRelist:
		m.step = phaseList
	case protocol.PlanRestore:
		m.step = phaseCandidates
	default:
		w.refuse(s)
	}
}

func (w *repairWorld) startsOver(s *repairState) bool {
	source, hasData, cursor := w.source, s.disk.rows != rows{}, s.repairer.cursor.Revision()
	if w.forge.onStartsOver != nil {
		w.forge.onStartsOver(&source, &hasData, &cursor)
	}
	return protocol.ExpiryStartsOver(w.mode, source, hasData, cursor)
}

func (w *repairWorld) refuse(s *repairState) {
	s.repairer.refused, s.repairer.changes = true, 0
	w.finish(s)
}

// finish reports the retention that the repair saw, then ends it.
func (w *repairWorld) finish(s *repairState) {
	s.repairer.step = phaseEnd
	if s.repairer.evicted {
		s.repairer.step = phaseFinish
	}
}

func (w *repairWorld) phaseJudge(s *repairState) {
	m := &s.repairer
	after := w.look(s)
	if !protocol.ListingPlausible(m.list.seen(m.before, after)) {
		w.repairFails(s)
		return
	}
	truth := w.truth(s, after, true)
	switch plan := w.plan(s, truth); {
	case plan == protocol.PlanRestore:
		m.step, m.before = phaseCandidates, after
		return
	case plan != protocol.PlanRelist:
		w.refuse(s)
		return
	}
	m.relist, m.listed = true, m.before.last
	var stale []change
	for k, row := range w.rowsSeen(s) {
		if row != 0 && !m.list.has(k) {
			stale = append(stale, changeOf(uint8(k), 0, true).repair(row))
		}
	}
	settles := uint64(m.before.last)
	if m.pendingAudit.Why != 0 && truth == protocol.TruthYes {
		w.forge.settles(&settles)
		if protocol.AuditSettles(settles, m.pendingAudit.At) {
			m.pendingAudit = kv.PendingAudit{}
		}
	}
	m.changes = batchOf(stale...)
	w.decided(s)
}

// rowsSeen returns the view of the fold that the repair compares.
func (w *repairWorld) rowsSeen(s *repairState) rows {
	if s.repairer.early {
		return s.repairer.rows
	}
	return s.disk.rows
}

// decided goes on with what is to be folded.
func (w *repairWorld) decided(s *repairState) {
	s.repairer.step = phaseFold
	switch {
	case w.forge.toldFirst && s.repairer.changes != 0:
		s.repairer.step = phaseEnd
	case s.repairer.changes == 0:
		w.finish(s)
	}
}

// fit judges the artifact by a reading of the log, and goes on to a step if it may be restored.
func (w *repairWorld) fit(s *repairState, i logInfo, to repairPhase) bool {
	m := &s.repairer
	art, local := protocol.Position{Revision: uint64(m.art.cursor)}, protocol.Position{Revision: m.cursor.Revision()}
	log := protocol.LogBounds{First: uint64(i.first), Last: uint64(i.last)}
	w.forge.allowed(&art, &local, &log)
	if m.art.cursor == 0 || !protocol.RestoreAhead(art, local) || !protocol.RestoreAllowed(art, local, log) {
		w.refuse(s)
		return false
	}
	m.step = to
	return true
}

func (w *repairWorld) restoreKey(local, remote uint8, listed bool) protocol.KeyRestore {
	l, a := protocol.KeyState{Present: local != 0, Revision: uint64(local)}, protocol.KeyState{Present: remote != 0, Revision: uint64(remote)}
	same := local == remote
	w.forge.key(&l, &a, &same, &listed)
	return protocol.RestoreKey(l, a, same && l.Present && a.Present, listed)
}

func (w *repairWorld) phaseArrived(s *repairState) {
	m := &s.repairer
	if m.before = w.look(s); !w.fit(s, m.before, phaseResumes) {
		return
	}
	var puts, deletes []change
	for k, row := range w.rowsSeen(s) {
		switch remote := m.art.rows[k]; w.restoreKey(row, remote, false) {
		case protocol.RestoreTake:
			puts = append(puts, changeOf(uint8(k), remote, false).repair(row))
		case protocol.RestoreDelete:
			deletes = append(deletes, changeOf(uint8(k), 0, true).repair(row))
		}
	}
	m.changes = batchOf(append(puts, deletes...)...)
	if len(deletes) > 0 {
		m.step = phaseSpare
	}
}

// phaseSift removes the listed keys from those to delete.
func (w *repairWorld) phaseSift(s *repairState) {
	m := &s.repairer
	after := w.look(s)
	if !protocol.ListingPlausible(m.list.seen(m.before, after)) {
		w.repairFails(s)
		return
	}
	var left []change
	for _, c := range m.changes.changes() {
		k := c.key()
		listed := m.list.has(int(k))
		if c.deletes() && listed && m.list.rank[k] > c.expect() && m.list.rank[k] <= m.art.cursor {
			w.refuse(s) // it is not complete
			return
		}
		if !c.deletes() || w.restoreKey(c.expect(), 0, listed) == protocol.RestoreDelete {
			left = append(left, c)
		}
	}
	m.changes, m.before = batchOf(left...), after
	m.step = phaseResumes
	if !w.forge.looksOnce {
		w.fit(s, after, phaseResumes)
	}
}

// phaseResumes checks that the watch after the restore can resume.
func (w *repairWorld) phaseResumes(s *repairState) {
	if !w.forge.asksNot && !w.resumes(s, kv.CursorAt(uint64(s.repairer.art.cursor)), lostNot) {
		w.refuse(s)
		return
	}
	w.decided(s)
}

// phaseFold injects the next change into the machine. The repair continues once that is committed.
func (w *repairWorld) phaseFold(s *repairState) {
	m := &s.repairer
	if w.overtaken(s, s.p.repair.Committed) {
		w.repairFails(s)
		return
	}
	c := change(m.changes)
	m.changes >>= 16
	m.waits = !w.forge.toldFirst
	if m.changes == 0 {
		w.finish(s)
	}
	if m.late && m.changes == 0 {
		s.repairer = repairRun{}
	}
	in := machine.Injected{Batch: batchOf(c).received()}
	in.Batch.Alone = true
	w.step(s, in)
}

// overtaken reports whether the fold has seen evictions that the repair has not.
func (w *repairWorld) overtaken(s *repairState, of kv.Cursor) bool {
	return s.p.m.SeenEvicting() && !of.SeenEvicting && !w.forge.notOvertaken
}

func (w *repairWorld) phaseEnd(s *repairState) {
	m := s.repairer
	s.repairer = repairRun{}
	if m.refused {
		s.tried = m.art.cursor + 1
		w.step(s, machine.Repaired{Err: errFinal})
		return
	}
	out := machine.Repaired{Cursor: m.cursor, PendingAudit: m.pendingAudit, Relist: m.relist}
	if !m.relist {
		out.Cursor, out.PendingAudit = kv.CursorAt(uint64(m.art.cursor)), kv.PendingAudit{}
		out.Cursor.SeenEvicting = m.cursor.SeenEvicting || m.art.memo
	}
	if w.overtaken(s, out.Cursor) {
		w.repairFails(s)
		return
	}
	s.listed, s.relisting = m.listed, m.relist
	if m.relist && m.evicted && w.source {
		s.broken |= brokenListed
	}
	w.forge.outcome(&out, &m)
	w.step(s, out)
	if m.back != 0 {
		w.step(s, machine.Injected{Batch: m.back.received()})
	}
	if w.forge.toldFirst && m.changes != 0 {
		s.repairer = repairRun{step: phaseFold, changes: m.changes, late: true}
	}
}

func (w *repairWorld) repairFails(s *repairState) {
	evicted := s.repairer.evicted
	s.repairer = repairRun{}
	if evicted {
		w.step(s, machine.RetentionRead{Evicted: true})
	}
	w.step(s, machine.RepairFailed{Err: errWatch})
}
