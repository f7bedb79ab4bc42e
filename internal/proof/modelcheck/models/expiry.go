package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The expiry models have one fold on a log whose values expire. This file has the log, expirysteps.go the fold, and
// expirycheck.go the properties. Writes, evictions by size and outages are faults; all else is fair.
//
// A listing is one step here, and so is a commit. Their races are covered in auditrepair.go and applied.go.

const (
	exKeys = 3
	exRevs = 8
	// A message is due after one tick, and a tick is as long as the grace. Ages stop at exOld.
	exTick = protocol.ExpiryGrace
	exOld  = 2
)

type exWorld struct {
	name     string
	kinds    []protocol.RowKind // of each key
	writes   uint8
	mode     protocol.RepairMode
	maxAge   bool
	ttls     bool // messages may have a TTL, which under maxAge is "never"
	limit    bool // the oldest message may go at any time
	unsealed bool // any gap may hide a purged marker
	markers  bool // the server writes one when a key's last message goes
	history  bool // two messages of a key
	outages  bool // of the server; those of the node are in every world
	expires  bool // a mirror's cursor does, as it would once the limits are lifted
	source   bool
	exports  bool // another node, which has missed nothing, exports artifacts
	doubts   bool // so does one that has missed a message
	reaches  []string
	forge    exForge
}

type exMessage struct {
	key, age  uint8
	op        kv.Op
	ttl, held bool
	lapsed    bool // its key has been without a value since
}

// exArtifact has the truth at cursor, but for the message at missed.
type exArtifact struct{ cursor, missed uint8 }

type exState struct {
	log      [exRevs + 1]exMessage // by revision
	last     uint8
	written  uint8
	away     bool
	artifact exArtifact
	exFold
}

type exAction struct {
	verb string
	n    uint8 // a key or a revision
}

const (
	exPut, exPutTTL, exDelete, exEvict = "put", "put with a TTL", "delete", "evict"
	exExpire, exWait                   = "expire", "tick"
	exLeave, exReturn, exCrash         = "server stops", "server starts", "node stops"
	exExport, exExportDoubt            = "export", "export without"
	exStart, exOpen, exDeliver         = "start", "open the re-list", "deliver"
	exPoll, exRead, exSweep            = "poll", "read the leader", "sweep"
	exAudit, exCommit                  = "audit", "commit"
	exForget                           = "forget deletes"
)

func (w *exWorld) actions(s exState, out []exAction) []exAction {
	add := func(when bool, n uint8, verbs ...string) {
		for _, v := range verbs {
			if when {
				out = append(out, exAction{v, n})
			}
		}
	}
	for k := range uint8(len(w.kinds)) {
		twin := s.last == 0 && k > 0 && w.kinds[k] == w.kinds[0]
		if s.written < w.writes && !s.away && !twin {
			add(true, k, exPut)
			add(w.ttls, k, exPutTTL)
			add(s.truth(k, exArtifact{cursor: s.last}) != 0, k, exDelete)
		}
	}
	for rev := uint8(1); rev <= s.last; rev++ {
		add(!s.away && w.due(&s, rev), rev, exExpire)
		add(w.exports && (rev > s.artifact.cursor || rev == s.artifact.cursor && s.artifact.missed != 0), rev, exExport)
		add(w.doubts && s.last > s.artifact.cursor, rev, exExportDoubt)
	}
	add(w.maxAge || w.ttls, 0, exWait)
	add(w.limit && !s.away && s.first() <= s.last, 0, exEvict)
	add(w.outages && !s.away, 0, exLeave)
	add(s.away, 0, exReturn)
	add(s.phase == exDown && !s.away, 0, exStart)
	add(s.phase == exListed && !s.away, 0, exOpen)
	add(s.phase == exListed || s.phase == exWatching, 0, exCrash)
	if s.phase == exWatching {
		idle := s.job == exJob{}
		add(!s.away && s.cursor < s.last, 0, exDeliver)
		add(idle && !s.away && w.has(protocol.RowMirrored) && !s.reading.taken, 0, exPoll, exRead)
		add(idle && s.reading.taken, 0, exSweep)
		add(idle && !s.away && s.cursor == s.last, 0, exAudit)
		add(!idle, 0, exCommit)
		add(s.job.asOf != 0 && s.since < s.cursor, 0, exForget)
	}
	return out
}

func exFair(a exAction) bool {
	switch a.verb {
	case exPut, exPutTTL, exDelete, exEvict, exLeave, exCrash, exExportDoubt, exPoll, exForget:
		return false
	}
	return true
}

func (w *exWorld) next(before exState, a exAction) (exState, bool) {
	s := before
	switch a.verb {
	case exPut, exPutTTL:
		s.written++
		w.append(&s, exMessage{key: a.n, op: kv.OpPut, ttl: a.verb == exPutTTL})
	case exDelete:
		s.written++
		w.append(&s, exMessage{key: a.n, op: kv.OpDelete})
	case exEvict:
		w.remove(&s, s.first())
	case exExpire:
		w.remove(&s, a.n)
	case exWait:
		for rev := uint8(1); rev <= s.last; rev++ {
			if w.ttls && !s.away && w.due(&before, rev) { // with TTLs, the fold relies on the server to be within the grace
				return s, false
			}
			if m := &s.log[rev]; m.ttl || w.maxAge {
				m.age = min(m.age+1, exOld)
			}
		}
	case exLeave:
		s.away = true
	case exReturn:
		s.away = false
		for rev := uint8(1); rev <= s.last; rev++ {
			if w.due(&s, rev) {
				w.remove(&s, rev)
			}
		}
	case exExport:
		s.artifact = exArtifact{cursor: a.n}
	case exExportDoubt:
		s.artifact = exArtifact{s.last, a.n}
	default:
		w.step(&s, a.verb)
	}
	w.tidy(&s)
	return s, s != before
}

func (w *exWorld) append(s *exState, m exMessage) {
	s.last, m.held = s.last+1, true
	s.log[s.last] = m
	keep := w.history
	for rev := s.last - 1; rev > 0; rev-- {
		if old := &s.log[rev]; old.held && old.key == m.key {
			old.held, keep = keep, false
		}
	}
}

func (w *exWorld) remove(s *exState, rev uint8) {
	m := s.log[rev]
	s.log[rev].held = false
	if w.markers && m.op != kv.OpAgedOut && s.newest(m.key) == 0 {
		w.append(s, exMessage{key: m.key, op: kv.OpAgedOut, ttl: w.ttls && !w.maxAge})
	}
}

func (w *exWorld) timed(m exMessage) bool { return m.ttl != w.maxAge }

// due reports whether the server may remove a message now. The age limit removes them in order.
func (w *exWorld) due(s *exState, rev uint8) bool {
	for _, m := range s.log[1:rev] {
		if w.maxAge && m.held && w.timed(m) {
			return false
		}
	}
	return s.log[rev].held && w.timed(s.log[rev]) && s.log[rev].age > 0
}

// tidy sets lapsed, and erases what can have no effect any more.
func (w *exWorld) tidy(s *exState) {
	for rev := uint8(1); rev <= s.last; rev++ {
		m := &s.log[rev]
		m.lapsed = w.kinds[m.key] == protocol.RowMirrored && (m.lapsed || s.value(m.key) == 0)
		if !m.held && s.rows[m.key] != rev && s.job.changes[m.key].to != rev {
			m.age, m.ttl, m.lapsed, s.reading.ages[rev] = 0, w.maxAge, w.kinds[m.key] == protocol.RowMirrored, 0
		}
	}
}

func (s *exState) first() uint8 {
	rev := min(s.last, 1)
	for rev != 0 && rev <= s.last && !s.log[rev].held {
		rev++
	}
	return max(rev, 1)
}

// newest returns the revision of the key's last message in the log, or 0.
func (s *exState) newest(key uint8) uint8 {
	rev := s.last
	for rev > 0 && (!s.log[rev].held || s.log[rev].key != key) {
		rev--
	}
	return rev
}

// value returns the revision of the key's value in the bucket, or 0.
func (s *exState) value(key uint8) uint8 {
	if rev := s.newest(key); rev != 0 && s.log[rev].op == kv.OpPut {
		return rev
	}
	return 0
}

// truth returns the revision of the key's row in an artifact, or 0.
func (s *exState) truth(key uint8, a exArtifact) (row uint8) {
	for rev := uint8(1); rev <= a.cursor; rev++ {
		switch m := s.log[rev]; {
		case m.key != key || rev == a.missed:
		case m.op == kv.OpPut:
			row = rev
		case m.op == kv.OpDelete:
			row = 0
		}
	}
	return row
}

func (s *exState) complete() bool {
	for _, m := range s.log[1 : s.last+1] {
		if !m.held {
			return false
		}
	}
	return true
}

func (w *exWorld) info(s *exState) kv.LogInfo {
	first := uint64(s.first())
	if s.last == 0 {
		first = 0
	}
	r := kv.Retention{EvictsCurrentValues: true, EvictsInside: w.ttls, First: first, Complete: s.complete(), History: w.history}
	forged(w.forge.retention, &r)
	return kv.LogInfo{First: first, Last: uint64(s.last), Retention: r, Markers: protocol.MarkerRules{MessageTTL: w.ttls, Purge: w.unsealed}}
}

func exEncode(s exState, out []byte) []byte {
	out = append(out, s.last, s.written, s.artifact.cursor, s.artifact.missed, byte(s.phase), s.cursor, s.floor, s.skip, s.since, s.unmarked,
		byte(s.pending.Why), byte(s.pending.At), s.reading.first, s.reading.last, s.reading.asked, s.reading.skipped, s.job.asOf,
		flags(s.away, s.reading.taken, s.job.audit))
	for rev, m := range s.log[:s.last+1] {
		out = append(out, m.key<<4|byte(m.op), m.age<<6|s.reading.ages[rev]<<4|flags(m.ttl, m.held, m.lapsed))
	}
	for k, c := range s.job.changes {
		out = append(out, s.rows[k]<<4|s.deletes[k], s.deleted[k]<<4|flags(s.marks[k], c.set), c.from<<4|c.to)
	}
	return out
}

func exShow(s exState) string {
	text := ""
	for rev, m := range s.log[1 : s.last+1] {
		text += fmt.Sprintf("%d:%v(%d)", rev+1, m.op, m.key)
		if !m.held {
			text += "gone"
		}
		text += " "
	}
	return fmt.Sprintf("%saway:%v artifact:%v %s rows:%v marks:%v cursor:%d pending:%v deletes:%v since %d reading:%v job:%v", text, s.away, s.artifact,
		[...]string{"down", "listed", "watching", "stopped"}[s.phase], s.rows, s.marks, s.cursor, s.pending, s.deletes, s.since, s.reading, s.job)
}

func (w exWorld) model() modelcheck.Model[exState, exAction] {
	return modelcheck.Model[exState, exAction]{
		Name: "expiry/" + w.name, Init: []exState{{}}, Actions: w.actions, Next: w.next, Encode: exEncode, Fair: exFair,
		Properties: w.properties(), ShowState: exShow,
	}
}
