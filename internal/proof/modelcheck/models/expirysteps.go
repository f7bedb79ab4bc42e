package models

import (
	"cmp"
	"slices"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// These steps follow internal/follow/follower and runtime/repair.

type exPhase uint8

const (
	exDown   exPhase = iota
	exListed         // a repair has ended, and its re-list is not open yet
	exWatching
	exStopped // until a person acts
)

type exFold struct {
	// In the store:
	rows     [exKeys]uint8
	marks    [exKeys]bool
	cursor   uint8
	pending  kv.PendingAudit
	unmarked uint8 // an audit must mark the unlisted rows up to here

	phase       exPhase
	floor, skip uint8 // a re-list's head, or the listing's before it opens; and as bits the revisions that it leaves out
	since       uint8
	deletes     [exKeys]uint8 // the remembered ones, which are after since
	reading     exReading
	job         exJob

	deleted [exKeys]uint8 // for the properties: the last delete that was delivered, unless a row or a restore followed
}

// exReading is one answer of the leader. ages are the messages' at that time.
type exReading struct {
	taken          bool
	asked, skipped uint8 // the cursor at that time, and after the latest gap since
	first, last    uint8
	ages           [exRevs + 1]uint8
}

// exChange replaces the row at revision from. 0 is no row.
type exChange struct {
	set      bool
	from, to uint8
}

// exJob holds the changes of a sweep or an audit until their commit. Deliveries may come first.
type exJob struct {
	changes [exKeys]exChange
	audit   bool
	asOf    uint8
}

// exForge holds the hooks of the mutations.
type exForge struct {
	retention func(*kv.Retention)
	plan      func(*protocol.PlanInput)
	firstNode func(hasData *bool, cursor *uint64, artifacts *int)
	deadline  func(ttl, maxAge *int64)
	seen      func(*protocol.RowSeen)
	skips     func(asked, skipped *uint64)
	reread    func(isValue *bool, applied *uint64)
	unlisted  func(kind *protocol.RowKind, mark *bool)
	absent    func(since, deletedAt *uint64)
	moves     func(missing, loss *bool)
	remembers func(op kv.Op, injected bool) bool

	noMirror, ownClock, noExpect, noGapAudit, noSkipped, noRelistGap bool
}

func forgedPair[T, U any](hook func(*T, *U), a T, b U) (T, U) {
	if hook == nil {
		return a, b
	}
	x, y := a, b // only these escape
	hook(&x, &y)
	return x, y
}

func (w *exWorld) has(kind protocol.RowKind) bool { return slices.Contains(w.kinds, kind) }

func (w *exWorld) tables() repair.Tables { return repair.Tables{Mirror: !w.has(protocol.RowKept)} }

func (w *exWorld) onGap() kv.OnGap {
	if w.expires {
		return kv.GapExpires
	}
	return follower.OnGap(w.mode, w.tables())
}

// truths returns whether a listing is authoritative: for kept rows, and for this fold.
func (w *exWorld) truths(s *exState) (log, fold protocol.Truth) {
	log = protocol.ListingTruth(w.info(s).Retention.Protocol(), false) // the settings never change
	return log, protocol.TruthFor(w.tables().Mirror && !w.forge.noMirror, log)
}

func (w *exWorld) doubt(s *exState, why kv.AuditReason, at uint8) {
	if !protocol.GapMovesAudit(forgedPair(w.forge.moves, s.pending.Why&kv.AuditListing != 0, why&kv.AuditListing != 0)) {
		at = 0
	}
	s.pending = s.pending.Add(follower.Doubts(w.tables(), kv.LogInfo{}, why), uint64(at))
}

func (w *exWorld) step(s *exState, verb string) {
	switch verb {
	case exCrash:
		s.close()
	case exStart:
		w.start(s)
	case exOpen:
		w.openRelist(s, s.floor)
	case exDeliver:
		w.deliver(s)
	case exPoll, exRead:
		r := exReading{taken: true, asked: s.cursor, first: s.first(), last: s.last}
		for rev, m := range s.log {
			r.ages[rev] = m.age
		}
		// Only a reading that removes a row is fair, or a run could do nothing else.
		if verb == exPoll || w.sweep(s, r) != (exJob{}) {
			s.reading = r
		}
	case exSweep:
		if s.job = w.sweep(s, s.reading); s.job != (exJob{}) || s.cursor >= s.reading.last {
			s.reading = exReading{}
		}
	case exAudit:
		w.audit(s)
	case exCommit:
		w.commit(s)
	}
	if verb == exForget || !s.job.audit {
		s.since, s.deletes = s.cursor, [exKeys]uint8{}
	}
}

func (f *exFold) close() {
	*f = exFold{rows: f.rows, marks: f.marks, cursor: f.cursor, pending: f.pending, unmarked: f.unmarked, since: f.cursor, deleted: f.deleted}
}

// start resumes, or repairs.
func (w *exWorld) start(s *exState) {
	info, hasData := w.info(s), s.rows != [exKeys]uint8{}
	_, truth := w.truths(s)
	in := protocol.PlanInput{Mode: w.mode, Source: w.source, Truth: truth}
	switch {
	case s.cursor == 0 && !protocol.CursorlessStartNeedsRepair(w.mode, w.source, hasData, truth):
		w.openRelist(s, 0)
		return
	case s.cursor == 0:
		in.Cause = protocol.CauseNoCursor
	case w.onGap() == kv.GapIgnored || protocol.ResumeWindowOK(uint64(s.cursor), info.First):
		s.phase = exWatching
		return
	}
	forged(w.forge.plan, &in)
	plan := protocol.PlanRepair(in)
	if plan == protocol.PlanRestore {
		if w.restore(s, info) {
			return
		}
		in.Tried = true
		forged(w.forge.plan, &in)
		plan = protocol.PlanRepair(in)
	}
	cursor, artifacts := uint64(s.cursor), int(min(s.artifact.cursor, 1))
	if w.forge.firstNode != nil {
		w.forge.firstNode(&hasData, &cursor, &artifacts)
	}
	switch {
	case plan == protocol.PlanRelist:
		log, _ := w.truths(s)
		w.applyListing(s, log, 0)
		s.pending = kv.PendingAudit{}
	case plan == protocol.PlanContinue:
		w.applyListing(s, protocol.TruthNo, exRevs)
		s.pending.Why &^= kv.AuditMarkers
		w.doubt(s, kv.AuditListing, s.last)
	case plan == protocol.PlanRestore && protocol.FirstNodeStarts(w.mode, hasData, cursor, artifacts):
		w.doubt(s, kv.AuditListing, s.last)
	default:
		s.phase = exStopped
		return
	}
	s.phase, s.unmarked = exListed, 0
	if hasData {
		s.floor = s.last
	}
}

// restore is one step; repairsteps.go has its parts.
func (w *exWorld) restore(s *exState, info kv.LogInfo) bool {
	a := s.artifact
	if !protocol.RestoreAllowed(protocol.Position{Revision: uint64(a.cursor)}, protocol.Position{Revision: uint64(s.cursor)}, protocol.LogBounds{First: info.First, Last: info.Last}) {
		return false
	}
	s.exFold = exFold{cursor: a.cursor, since: a.cursor}
	for k := range uint8(len(w.kinds)) {
		s.rows[k] = s.truth(k, a)
	}
	if a.missed != 0 {
		w.doubt(s, kv.AuditListing, a.cursor)
		for k := range uint8(len(w.kinds)) { // the exporter's marks
			s.marks[k] = w.kinds[k] == protocol.RowKept && s.rows[k] != 0 && s.rows[k] < a.missed
		}
	}
	return true
}

func (w *exWorld) unlisted(key uint8, t protocol.Truth, mark bool) protocol.Unlisted {
	kind, mark := forgedPair(w.forge.unlisted, w.kinds[key], mark)
	return protocol.UnlistedRow(kind, t, mark)
}

// applyListing removes or marks the rows that the bucket does not list.
func (w *exWorld) applyListing(s *exState, t protocol.Truth, markUpTo uint8) {
	for k := range uint8(len(w.kinds)) {
		if s.rows[k] == 0 || s.value(k) != 0 {
			continue
		}
		switch w.unlisted(k, t, s.rows[k] <= markUpTo) {
		case protocol.UnlistedUnconfirmed:
			s.marks[k] = true
		case protocol.UnlistedDeleted, protocol.UnlistedAgedOut:
			s.rows[k], s.marks[k] = 0, false
		}
	}
}

func (w *exWorld) openRelist(s *exState, listed uint8) {
	s.phase, s.floor = exWatching, s.last
	for rev := uint8(1); rev <= s.last; rev++ {
		if m := s.log[rev]; m.held && s.newest(m.key) != rev {
			s.skip |= 1 << rev
		}
	}
	w.doubt(s, follower.OpenedInput(w.info(s), kv.Cursor{}, uint64(listed)).AuditReasons, s.last)
	if w.onGap() == kv.GapReported && listed != 0 && !s.complete() && !w.forge.noRelistGap {
		s.unmarked = s.last
	}
	w.caughtUp(s)
}

// caughtUp ends a re-list, and its doubt if the log has evicted nothing.
func (w *exWorld) caughtUp(s *exState) {
	if s.cursor < s.floor {
		return
	}
	s.floor, s.skip = 0, 0
	if log, _ := w.truths(s); log == protocol.TruthYes && s.pending.Why == kv.AuditListing {
		s.pending = kv.PendingAudit{}
	}
}

// deliver applies the next message, or moves the cursor to the log's end if there is none.
func (w *exWorld) deliver(s *exState) {
	rev := s.cursor + 1
	sent := func() bool { return s.log[rev].held && s.skip>>rev&1 == 0 }
	for rev < s.last && !sent() {
		rev++
	}
	if base, info := max(s.cursor, s.floor), w.info(s); rev > base+1 || rev > base && !sent() {
		doubt := protocol.GapNeedsAudit(protocol.Gap{Missing: !w.forge.noGapAudit, Markers: protocol.MarkersCanVanish(info.Markers, 0)})
		switch lost := protocol.LiveGapIsExpiry(true, uint64(base), info.First); {
		case lost && w.onGap() == kv.GapExpires:
			s.close()
			return
		case (lost || doubt && w.ttls) && w.onGap() == kv.GapReported && !w.forge.noSkipped:
			s.unmarked = rev
			w.doubt(s, kv.AuditListing, rev)
		case doubt:
			w.doubt(s, kv.AuditMarkers, rev)
		}
	}
	if s.reading.taken && (rev > s.cursor+1 || !sent()) {
		s.reading.skipped = rev
	}
	s.cursor = rev
	if sent() {
		w.apply(s, s.log[rev].key, s.log[rev].op, rev, false)
	}
	w.caughtUp(s)
}

func (w *exWorld) apply(s *exState, key uint8, op kv.Op, rev uint8, injected bool) {
	mirrored := w.kinds[key] == protocol.RowMirrored
	switch {
	case op == kv.OpPut:
		s.rows[key], s.marks[key], s.deleted[key] = rev, false, 0
		return
	case op == kv.OpDelete || mirrored:
		s.rows[key], s.marks[key] = 0, false
	}
	if op == kv.OpDelete && !injected && (w.history || !mirrored) {
		s.deleted[key] = rev
	}
	remember := op == kv.OpDelete && !injected
	if w.forge.remembers != nil {
		remember = w.forge.remembers(op, injected)
	}
	if remember {
		s.deletes[key] = cmp.Or(rev, s.cursor)
	}
}

func (w *exWorld) sweep(s *exState, r exReading) (job exJob) {
	const now = 10 * exTick
	sure := protocol.SuccessorsApplied(forgedPair(w.forge.skips, uint64(r.asked), uint64(r.skipped)))
	for k := range uint8(len(w.kinds)) {
		row := s.rows[k]
		if w.kinds[k] != protocol.RowMirrored || row == 0 {
			continue
		}
		var ttl, maxAge int64
		if w.maxAge {
			maxAge = exTick
		}
		if s.log[row].ttl {
			ttl = exTick - 2*maxAge // negative is "never"
		}
		ttl, maxAge = forgedPair(w.forge.deadline, ttl, maxAge)
		seen := protocol.RowSeen{
			Revision: uint64(row), Deadline: protocol.RowDeadline(now-int64(r.ages[row])*exTick, ttl, maxAge),
			Applied: uint64(s.cursor), First: uint64(r.first), Last: uint64(r.last), Now: now, TTLs: w.ttls,
		}
		if w.forge.ownClock {
			seen.Now += int64(s.log[row].age-r.ages[row]) * exTick
		}
		forged(w.forge.seen, &seen)
		switch {
		case !protocol.RowIsGone(seen):
		case sure && !protocol.OlderValueMayReturn(w.info(s).Retention.History, seen.Revision, seen.First):
			job.changes[k] = exChange{set: true, from: row}
		case !s.away:
			job.changes[k] = w.reread(s, k)
		}
	}
	return job
}

func (w *exWorld) reread(s *exState, key uint8) exChange {
	isValue, applied := forgedPair(w.forge.reread, s.value(key) != 0, uint64(s.cursor))
	switch protocol.RereadKey(uint64(s.rows[key]), uint64(s.newest(key)), isValue, applied) {
	case protocol.RestoreTake:
		return exChange{set: true, from: s.rows[key], to: s.newest(key)}
	case protocol.RestoreDelete:
		return exChange{set: true, from: s.rows[key]}
	}
	return exChange{}
}

// audit runs for a gap. Only with history is a routine one needed, for the older value of a message that a re-list lost.
func (w *exWorld) audit(s *exState) {
	if s.pending.Why&kv.AuditMarkers == 0 && s.unmarked == 0 && !w.history {
		return
	}
	log, truth := w.truths(s)
	w.applyListing(s, log, s.unmarked)
	s.unmarked = 0
	for k := range uint8(len(w.kinds)) {
		if w.kinds[k] == protocol.RowMirrored && s.rows[k] != s.value(k) {
			s.job.changes[k], s.job.audit, s.job.asOf = w.reread(s, k), true, s.cursor
		}
	}
	if protocol.PlanAudit(true, truth) == protocol.AuditList {
		s.pending = kv.PendingAudit{}
	}
}

func (w *exWorld) commit(s *exState) {
	job := s.job
	s.job = exJob{}
	for k := range uint8(len(w.kinds)) {
		c := job.changes[k]
		since, deletedAt := forgedPair(w.forge.absent, uint64(s.since), uint64(s.deletes[k]))
		switch {
		case !c.set, s.rows[k] != c.from && !w.forge.noExpect:
		case c.to == 0:
			w.apply(s, k, kv.OpDelete, 0, true)
		case c.from != 0 || protocol.AbsentRowMayBeSet(uint64(job.asOf), since, deletedAt):
			w.apply(s, k, kv.OpPut, c.to, true)
		}
	}
}
