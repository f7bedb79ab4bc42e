package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The audit model has a fold whose log can be replaced or rewound (incarnation.go) and whose delete markers can be removed
// before it reads them (markers.go). The fold records pending audits and runs them while it follows the log. It uses the
// production state machine, and handles log identity, gaps, audits and adoption of a new log in the same order as package
// natskv, the follower and package repair.
//
// Hooks and the store return immediately. The watch delivers one message at a time; livewatch.go covers its gap check and
// frontier. Not modelled: scopes, restores and rejected updates.

// auditRow is a row: the revision and the era of its message; 0 is none.
type auditRow struct{ rev, era uint8 }

type auditRows [rowKeys]auditRow

func (l *simLog) row(rev uint8) auditRow { return auditRow{rev, l.written[rev].era()} }

// means returns what a message's writer intended: a value, a delete, or neither.
func (w *auditWorld) means(k msgKind) (value, deletes bool) {
	switch k {
	case msgPut:
		return true, false
	case msgEmptyPut:
		return !w.emptyDeletes, w.emptyDeletes
	case msgAged:
		return false, false
	}
	return false, true
}

// truth returns the result of every put and delete in the current log's history.
func (w *auditWorld) truth(l *simLog) (t auditRows) {
	for r := uint8(1); r <= l.last; r++ {
		m := l.written[r]
		switch value, deletes := w.means(m.kind()); {
		case value:
			t[m.key()] = l.row(r)
		case deletes:
			t[m.key()] = auditRow{}
		}
	}
	return t
}

// decode returns the event that the client derives from a message.
func (w *auditWorld) decode(k msgKind) protocol.EventKind {
	op, reason, empty, tombstone := protocol.KVOperationNone, protocol.MarkerNone, k != msgPut, w.emptyDeletes
	switch k {
	case msgDel:
		op = protocol.KVOperationDel
	case msgPurgeOp:
		op = protocol.KVOperationPurge
	case msgAged:
		reason = protocol.MarkerMaxAge
	case msgRemoved:
		reason = protocol.MarkerRemove
	case msgPurged:
		reason = protocol.MarkerPurge
	}
	if w.forge.event != nil {
		w.forge.event(&op, &reason, &empty, &tombstone)
	}
	return protocol.EventKindOf(op, reason, empty, tombstone)
}

// auditKnown is what is remembered of the log: its creation, and the first and the last message that was applied.
type auditKnown struct {
	created uint8
	samples [2]auditRow
}

type auditDisk struct {
	rows         auditRows
	cursor       kv.Cursor
	pendingAudit kv.PendingAudit
	known        auditKnown
}

type auditWatch struct {
	// pos is the last delivered revision. Gaps up to floor need no audit in a re-list.
	pos, floor uint8
	// dead: its log was taken from under it.
	dead bool
}

type auditState struct {
	log      simLog
	p        process
	disk     auditDisk
	known    auditKnown // of the process; what a repair makes of it waits in takes
	takes    auditKnown
	watch    auditWatch
	repairer auditing
	// listed is where the listing of the last repair began, relist: a re-list is to be opened.
	listed uint8
	relist bool
	// away is how long ago the last message was applied that is known.
	away uint8

	// same: nothing has happened to the log since the fold began with it.
	same                                   bool
	rewinds, recreates, cuts, crashes      uint8 // that may still happen
	purges, ageOuts, ticks, shorts, writes uint8
	saw                                    auditSaw
}

// auditSaw is what one step showed.
type auditSaw uint16

const (
	auditSawPhantom auditSaw = 1 << iota
	auditSawFalseAlarm
	auditSawZombieGone
	auditSawSuspectSpared
	auditSawIdentityAudit
	auditSawReplaced
	auditSawRewound
	auditSawContradiction
	auditSawMissing
	auditSawAdopted
	auditSawUnsure
	auditSawSkipped
	auditSawImplausible
	auditSawSettled
	auditSawStayed
)

type auditWorld struct {
	name   string
	revs   uint8
	kinds  []msgKind
	rules  protocol.MarkerRules
	bounds auditState // how much may happen
	adopts bool
	// uncounted: the log does not report its number of keys, and each key counts as eleven.
	uncounted    bool
	emptyDeletes bool
	// young: the fold has not run for long, and remembers no message but the last.
	young bool
	// witnesses have to happen.
	witnesses []auditSaw
	forge     auditForge
}

// auditForge is what a mutation does to it.
type auditForge struct {
	event   func(op *protocol.KVOperation, reason *protocol.MarkerReason, empty, tombstone *bool)
	same    func(*protocol.LogSeen)
	markers func(r *protocol.MarkerRules, away *int64)
	gap     func(*protocol.Gap)
	plan    func(pendingAudit *bool)
	truth   func(*protocol.Truth)
	listing func(*protocol.Listing)
	key     func(*protocol.AuditSeen)
	suspect func(value *bool, last, applied *uint64)
	confirm func(deletes, rows *uint64)
	audited func(*machine.Audited)
	repair  func(*protocol.PlanInput)

	auditLost, knownLost, identityFree, earlyRows, noExpect, adoptKeepsKnown, relistFree, auditsOn bool
}

type auditVerb uint8

const (
	auditWrite auditVerb = iota
	auditVanish
	auditAgeOut
	auditTick
	auditRewind
	auditRecreate
	auditCut
	auditCrash
	auditStart
	auditOpen
	auditDeliver
	auditProgress
	auditEnd
	auditDue
	auditGo
	auditGoShort
)

var auditNames = [...]string{"write", "the marker vanishes", "age out", "a tick passes", "the log loses its end after", "the log is created anew", "cut", "crash",
	"start", "open", "deliver", "progress", "the watch ends", "an audit is due", "go on with it", "list short of a key"}

type auditAct struct {
	verb auditVerb
	n    uint8
	kind msgKind
}

func (a auditAct) String() string {
	switch a.verb {
	case auditWrite:
		return fmt.Sprintf("write %c as %v", 'a'+a.n, a.kind)
	case auditVanish, auditAgeOut, auditRewind:
		return fmt.Sprintf("%s %d", auditNames[a.verb], a.n)
	}
	return auditNames[a.verb]
}

func fairAudit(a auditAct) bool { return a.verb >= auditStart && a.verb != auditGoShort }

func (w *auditWorld) machine() machine.Config {
	return machine.Config{HasStore: true, CanRepair: true, MaxUpdates: 1, MaxBytes: 1, BulkUpdates: 100, BulkBytes: 1, QueueUpdates: 1, QueueBytes: 1, MaxFailures: 2}
}

func (w *auditWorld) actions(s auditState, out []auditAct) []auditAct {
	l := &s.log
	for k := uint8(0); k < rowKeys && l.last < w.revs && s.writes > 0; k++ {
		for _, kind := range w.kinds {
			if value, _ := w.means(kind); value || w.truth(l)[k].rev != 0 {
				out = append(out, auditAct{auditWrite, k, kind})
			}
		}
	}
	for r := uint8(1); r <= l.last; r++ {
		there := l.holds(r)
		if _, deletes := w.means(l.written[r].kind()); there && s.purges > 0 && deletes && (w.rules.Purge || w.rules.Delete || w.rules.Rollup) {
			out = append(out, auditAct{verb: auditVanish, n: r})
		}
		if there && l.written[r].kind() == msgAged && l.ages[r] >= uint8(w.rules.MarkerTTL) && w.rules.MarkerTTL > 0 {
			out = append(out, auditAct{verb: auditVanish, n: r})
		}
		if there && s.ageOuts > 0 && l.written[r].kind() != msgAged && l.last < w.revs {
			out = append(out, auditAct{verb: auditAgeOut, n: r})
		}
	}
	for r := uint8(0); s.rewinds > 0 && r < l.last && w.mayRewind(&s); r++ {
		out = append(out, auditAct{verb: auditRewind, n: r})
	}
	add := func(ok bool, verb auditVerb) {
		if ok {
			out = append(out, auditAct{verb: verb})
		}
	}
	add(s.ticks > 0, auditTick)
	add(s.recreates > 0, auditRecreate)
	if !s.p.up() {
		add(s.p.stop != stoppedFinal, auditStart)
		return out
	}
	receiving, open := s.p.has(askedReceive), s.p.watching && !s.watch.dead
	add(s.crashes > 0, auditCrash)
	add(receiving && open && s.cuts > 0, auditCut)
	add(s.p.has(askedOpen), auditOpen)
	add(receiving && open && l.after(s.watch.pos) != 0, auditDeliver)
	add(receiving && open && l.after(s.watch.pos) == 0 && l.last > s.watch.pos, auditProgress)
	add(receiving && !open, auditEnd)
	add(s.p.has(askedTimer(machine.TimerAudit)), auditDue)
	add(s.repairer.step != auditIdle && w.canGo(&s), auditGo)
	add(s.shorts > 0 && s.writes == 0 && s.purges == 0 && w.info(l) == s.repairer.before && (s.repairer.step == auditListA || s.repairer.step == auditListB), auditGoShort)
	return out
}

// mayRewind is false while the fold, past a gap, waits for the message that closed it. A rewind could remove that message and bring
// back one that it superseded, below the fold's cursor and never delivered. It is also false between a repair's listing and the
// following re-list. Neither case is detectable.
func (w *auditWorld) mayRewind(s *auditState) bool {
	cursor := s.disk.cursor.Revision()
	if s.p.up() && (s.repairer.repair || s.p.has(askedOpen) && s.p.opening.Relist) {
		return false
	}
	if !s.same || cursor > uint64(s.log.last) {
		return true
	}
	was := s.log
	was.rewind(uint8(cursor))
	return s.disk.rows == w.truth(&was)
}

func (w *auditWorld) next(s auditState, a auditAct) (auditState, bool) {
	s.saw = 0
	l := &s.log
	switch a.verb {
	case auditWrite:
		s.writes--
		l.write(messageOf(a.n, a.kind))
	case auditVanish:
		if l.written[a.n].kind() != msgAged {
			s.purges--
		}
		l.remove(a.n)
	case auditAgeOut:
		s.ageOuts--
		l.write(messageOf(l.written[a.n].key(), msgAged))
	case auditTick:
		s.ticks--
		l.tick(w.bounds.ticks)
		s.away++
	case auditRewind:
		s.rewinds, s.same, s.watch.dead = s.rewinds-1, false, true
		l.rewind(a.n)
	case auditRecreate:
		s.recreates, s.same, s.watch.dead = s.recreates-1, false, true
		l.recreate()
	case auditCut:
		s.cuts--
		s.watch.dead = true
	case auditCrash:
		s.crashes--
		s.p.crash()
		s.gone()
	case auditStart:
		w.start(&s)
	default:
		w.inside(&s, a.verb)
	}
	return s, true
}

func (w *auditWorld) start(s *auditState) {
	pendingAudit := s.disk.pendingAudit
	if w.forge.auditLost {
		pendingAudit = kv.PendingAudit{}
	}
	s.known = s.disk.known
	if w.forge.knownLost {
		s.known = auditKnown{}
	}
	w.carry(s, s.p.start(w.machine(), s.disk.cursor, pendingAudit))
}

// gone forgets what a process had in memory.
func (s *auditState) gone() {
	s.known, s.takes, s.watch, s.repairer, s.listed, s.relist = auditKnown{}, auditKnown{}, auditWatch{}, auditing{}, 0, false
}

func (s auditState) appendState(out []byte) []byte {
	out = appendRows(s.log.appendState(out), s.disk.rows)
	out = append(out, byte(s.disk.cursor.Revision()), byte(s.disk.pendingAudit.Why), byte(s.disk.pendingAudit.At), flags(s.disk.cursor.SeenEvicting, s.relist, s.same, s.watch.dead))
	for _, k := range []*auditKnown{&s.disk.known, &s.known, &s.takes} {
		out = append(out, k.created, k.samples[0].rev|k.samples[0].era<<4, k.samples[1].rev|k.samples[1].era<<4)
	}
	out = append(out, s.watch.pos, s.watch.floor, s.listed, s.away, s.rewinds, s.recreates, s.cuts, s.crashes, s.purges, s.ageOuts, s.ticks, s.shorts, s.writes,
		byte(s.saw), byte(s.saw>>8))
	return s.p.appendState(s.repairer.appendState(out))
}

func appendRows(out []byte, rows auditRows) []byte {
	for _, r := range rows {
		out = append(out, r.rev|r.era<<4)
	}
	return out
}

func (s auditState) String() string {
	return fmt.Sprintf("%v, fold %v at %v pending audit %v, knows %v, watch at %d dead %v, %v, %v", s.log, s.disk.rows, s.disk.cursor, s.disk.pendingAudit,
		s.known, s.watch.pos, s.watch.dead, &s.p, s.repairer)
}

func (w *auditWorld) model(properties []modelcheck.Property[auditState]) modelcheck.Model[auditState, auditAct] {
	first := w.bounds
	first.same = true
	first.log.created = 1
	first.log.write(messageOf(0, msgPut))
	first.disk = auditDisk{cursor: kv.CursorAt(1), known: auditKnown{created: 1, samples: [2]auditRow{{1, 0}, {1, 0}}}}
	if w.young {
		first.disk.known.samples[0] = auditRow{}
	}
	first.disk.rows[0] = auditRow{1, 0}
	return modelcheck.Model[auditState, auditAct]{
		Name: w.name, Init: []auditState{first}, Actions: w.actions, Next: w.next,
		Encode:     func(s auditState, out []byte) []byte { return s.appendState(out) },
		Properties: properties, Fair: fairAudit,
		ShowState: auditState.String, ShowAction: auditAct.String,
	}
}
