package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The removals model covers messages that leave a log without moving its first revision past a fold's cursor: they age out
// behind a permanent fence record, or an operator purges them after the fold has read them. A delivery, a check and an
// audit are one step each.

const (
	removalTrue    = "a fold that is caught up and checked holds every write minus every delete, or has an audit pending"
	removalCalm    = "a cursor expires only if a revision after it is missing"
	removalPrompt  = "a purge of the whole log is seen without a routine audit"
	removalCounted = "a purge is seen by the key count alone"

	removalRevs     = 5
	removalFenceKey = rowKeys // has no row
	removalMaxAge   = 2
)

type removalState struct {
	log           simLog
	purged        revs // messages that an operator removed
	rows          rows
	cursor        uint8
	keys, removed uint8 // the purge detector's memory
	verdict       protocol.PurgeVerdict
	// checked: the detector has run since the log last changed.
	checked, pending, expired bool
}

type removalAct struct {
	Do string
	N  uint8
}

type removalWorld struct {
	name         string
	ages, purges bool
	noPuts       bool

	// Mutations.
	pinned        func(*protocol.Pinned)
	lifetime      func(protocol.Lifetime) protocol.Lifetime
	signs         func(*protocol.PurgeSigns)
	trustsMarkers bool
}

func (s *removalState) apply(rows *rows, rev uint8) {
	if m := s.log.written[rev]; m.key() != removalFenceKey {
		rows.apply(m, rev)
	}
}

func (s *removalState) truth() (rows rows) {
	for rev := uint8(1); rev <= s.log.last; rev++ {
		s.apply(&rows, rev)
		if s.purged.has(rev) {
			rows[s.log.written[rev].key()] = 0
		}
	}
	return rows
}

func (w removalWorld) actions(_ removalState, out []removalAct) []removalAct {
	out = append(out, removalAct{Do: "deliver"}, removalAct{"delete", 0})
	if !w.noPuts {
		out = append(out, removalAct{"put", 0}, removalAct{"put", 1})
	}
	if w.ages {
		out = append(out, removalAct{"put", removalFenceKey}, removalAct{Do: "tick"}, removalAct{Do: "age out"}, removalAct{"age out", 1})
	}
	if w.purges {
		out = append(out, removalAct{"purge", 0}, removalAct{"purge", 1}, removalAct{Do: "check"}, removalAct{Do: "audit"}, removalAct{Do: "restart"})
	}
	return out
}

func (w removalWorld) next(was removalState, a removalAct) (removalState, bool) {
	s := was
	l, caughtUp := &s.log, s.cursor == s.log.last
	switch {
	case s.expired:
	case (a.Do == "put" || a.Do == "delete") && l.last < removalRevs:
		l.write(putOrDelete(a.N, a.Do == "delete"))
	case a.Do == "tick":
		l.tick(removalMaxAge)
	case a.Do == "age out":
		s.ageOut(a.N == 1)
	case a.Do == "purge" && l.holds(l.latest(a.N)):
		s.purged |= 1 << l.latest(a.N)
		l.retained &^= s.purged
	case a.Do == "deliver" && !caughtUp:
		w.deliver(&s)
	case a.Do == "check" && caughtUp:
		w.check(&s)
	case a.Do == "audit" && caughtUp && s.pending:
		for k := range uint8(removalFenceKey) {
			if l.values()[k] == 0 {
				s.rows[k] = 0
			}
		}
		s.pending = false
	case a.Do == "restart":
		s.keys, s.removed = 0, 0
	}
	if s.log != was.log {
		s.checked, s.verdict = false, protocol.PurgeNone
	}
	return s, s != was
}

// ageOut removes the oldest message but a fence record. The server's marker is the same for a value and for a delete.
func (s *removalState) ageOut(marker bool) {
	l := &s.log
	rev := l.after(0)
	if rev != 0 && l.written[rev].key() == removalFenceKey {
		rev = l.after(rev)
	}
	if rev == 0 || l.ages[rev] < removalMaxAge {
		return
	}
	l.remove(rev)
	if m := l.written[rev]; marker && l.last < removalRevs && m.kind() != msgAged {
		l.write(messageOf(m.key(), msgAged))
	}
}

func (w removalWorld) deliver(s *removalState) {
	rev := s.log.after(s.cursor)
	explained := w.trustsMarkers && s.log.written[rev].kind() == msgAged
	switch {
	case w.ages && !explained && w.agedOut(s):
		s.expired = true
	case rev == 0:
		s.cursor = s.log.last
	default:
		s.apply(&s.rows, rev)
		s.cursor = rev
	}
}

func (w removalWorld) agedOut(s *removalState) bool {
	l := &s.log
	p := protocol.Pinned{Cursor: uint64(s.cursor), First: uint64(l.first()), Last: uint64(l.last), MaxAge: removalMaxAge, WrittenAt: liveNow - int64(l.ages[s.cursor]), Now: liveNow}
	if !protocol.ResumeWindowOK(p.Cursor, p.First) {
		return true
	}
	if w.pinned != nil {
		w.pinned(&p)
	}
	return protocol.PinnedGap(p, func(rev uint64) protocol.Lifetime {
		life := protocol.LifetimeLimited
		if !l.holds(uint8(rev)) {
			life = protocol.LifetimeOver
		} else if l.written[rev].key() == removalFenceKey {
			life = protocol.LifetimeForever
		}
		if w.lifetime != nil {
			return w.lifetime(life)
		}
		return life
	}) != 0
}

func (s *removalState) oldestRow() (oldest uint8) {
	for _, rev := range s.rows {
		if rev != 0 && (oldest == 0 || rev < oldest) {
			oldest = rev
		}
	}
	return oldest
}

func (w removalWorld) check(s *removalState) {
	keys := s.log.retained.count()
	signs := protocol.PurgeSigns{
		First: uint64(s.log.first()), OldestRow: uint64(s.oldestRow()), KeysBefore: uint64(s.keys), Keys: uint64(keys),
		RemovedAudited: uint64(s.removed), Removed: uint64(s.log.last - keys),
	}
	if w.signs != nil {
		w.signs(&signs)
	}
	s.checked, s.keys, s.verdict = true, keys, protocol.CheckPurge(signs)
	if s.verdict != protocol.PurgeNone {
		s.pending, s.removed = true, s.log.last-keys
	}
}

func (w removalWorld) model() modelcheck.Model[removalState, removalAct] {
	type state = removalState
	first := state{rows: rows{1}, cursor: 1}
	first.log.write(messageOf(0, msgPut))
	properties := []modelcheck.Property[state]{
		modelcheck.Always(removalTrue, func(s state) bool {
			return s.cursor < s.log.last || w.purges && !s.checked || s.pending || s.rows == s.truth()
		}),
		modelcheck.Always(removalCalm, func(s state) bool {
			return !s.expired || !s.log.retained.covers(upTo(s.log.last)&^upTo(s.cursor))
		}),
	}
	if w.purges {
		properties = append(properties,
			modelcheck.Always(removalPrompt, func(s state) bool {
				return !s.checked || s.log.retained != 0 || s.oldestRow() == 0 || s.verdict == protocol.PurgeSeen
			}),
			modelcheck.Sometimes(removalCounted, func(s state) bool {
				return s.verdict == protocol.PurgeSeen && s.pending && s.oldestRow() >= s.log.first()
			}))
	}
	return modelcheck.Model[state, removalAct]{
		Name: w.name, Init: []state{first}, Actions: w.actions, Next: w.next, Properties: properties,
		Encode: func(s state, out []byte) []byte {
			return append(s.log.appendState(out), s.rows[0], s.rows[1], s.cursor, byte(s.purged), s.keys, s.removed, byte(s.verdict), flags(s.checked, s.pending, s.expired))
		},
	}
}

func removalModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(removalWorld{name: "removals-pinned", ages: true}.model(), modelcheck.Options{}),
		modelcheck.CaseOf(removalWorld{name: "removals-purged", purges: true}.model(), modelcheck.Options{}),
	}
}

func removalMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w removalWorld) {
		w.name, w.purges, w.ages = "removals", w.signs != nil, w.signs == nil
		all = append(all, modelcheck.MutationOf("removals/"+name, w.model(), modelcheck.Options{}, property, 20))
	}
	mistake := func(is, takenFor protocol.Lifetime) removalWorld {
		return removalWorld{lifetime: func(life protocol.Lifetime) protocol.Lifetime {
			if life == is {
				return takenFor
			}
			return life
		}}
	}
	add("the first revision is proof although it is a fence record", removalTrue, mistake(protocol.LifetimeForever, protocol.LifetimeLimited))
	add("a fence record counts as missing", removalCalm, mistake(protocol.LifetimeForever, protocol.LifetimeOver))
	add("every gap is young", removalTrue, removalWorld{pinned: func(p *protocol.Pinned) { p.WrittenAt = p.Now }})
	add("an age-out marker means that nobody deleted the key", removalTrue, removalWorld{noPuts: true, trustsMarkers: true})
	add("removed messages are not counted", removalTrue, removalWorld{signs: func(s *protocol.PurgeSigns) { s.Removed = s.RemovedAudited }})
	add("rows are not compared with the first revision", removalPrompt, removalWorld{signs: func(s *protocol.PurgeSigns) { s.OldestRow = 0 }})
	add("keys are not counted", removalCounted, removalWorld{signs: func(s *protocol.PurgeSigns) { s.KeysBefore = 0 }})
	return all
}
