package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The session model has one session, one row and one cleaner. The owner may pause for any time or die, and writes the row at any
// time. Another owner may take the row until then. The cleaner's views lag, its writes arrive late, its clock ticks at any time, the log has
// outages, and the session's key may vanish with its bucket. The cleaner also removes the key, with or without rows.

const (
	seTTL    = 3 // ticks
	seWrites = 3 // of the session's key, by its owner
)

type seOwner uint8

const (
	seNobody seOwner = iota
	seOurs
	seOther
)

// seKey is the session's key. Revision 0 is none.
type seKey struct {
	rev   uint8
	ended bool
}

type seRow struct {
	rev   uint8
	owner seOwner
}

type seState struct {
	key        seKey
	revs       uint8 // of the heartbeat bucket
	row        seRow
	down       bool
	quiet      uint8 // ticks with the log available since the last heartbeat or outage
	dead, lost bool  // the owner; lost is what it has learned
	// The cleaner's views, and its writes in flight.
	known     bool
	sawKey    seKey
	sawRow    seRow
	silence   protocol.Silence
	ending    bool
	endAt     uint8
	endQuiet  bool // the session had been quiet for the TTL when ending was sent
	deleteAt  uint8
	beats     uint8
	puts      uint8
	took      bool
	vanished  bool
	deleted   bool // a row of the session, by the cleaner
	violation string
}

// seForge injects a bug.
type seForge struct {
	endsAlways, deletesAlways, countsOutage, revives, forgets, assumesAbsent bool
	removesAlways, removesEarly, keepsKeys                                   bool
}

const (
	seFinal   = "a session has no heartbeat after a row of it was deleted"
	seTaken   = "a row that another owner took stays"
	seWhole   = "a session is ended only after a whole TTL of silence with the log available"
	seCleaned = "a dead owner's row can always be deleted"
	seLeaves  = "a dead owner's key can always be removed"
)

func sessionModel(f seForge) modelcheck.Model[seState, string] {
	never := func(name string) modelcheck.Property[seState] {
		return modelcheck.Always(name, func(s seState) bool { return s.violation != name })
	}
	return modelcheck.Model[seState, string]{
		Name: "session", Init: []seState{{key: seKey{rev: 1}, revs: 1, beats: 1}},
		Actions: func(_ seState, out []string) []string {
			return append(out, "outage", "die", "tick", "beat", "put", "take", "vanish", "watch key", "watch row", "plan", "store end", "store delete", "remove")
		},
		Next: func(s seState, a string) (seState, bool) {
			next := s
			switch {
			case a == "outage":
				next.down = !s.down
			case a == "die":
				next.dead = true
			case a == "tick":
				next.tick(f)
			case !s.down:
				next.write(a, f)
				next.clean(a, f)
			}
			return next, next != s
		},
		Encode: func(s seState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[seState]{
			never(seFinal), never(seTaken), never(seWhole),
			modelcheck.Reachable(seCleaned, func(s seState) bool { return s.dead && s.row.owner != seOurs }),
			modelcheck.Reachable(seLeaves, func(s seState) bool { return s.dead && s.key.rev == 0 }),
		},
	}
}

// tick is the cleaner's heartbeat. An outage that begins and ends between two ticks is shorter than what CountSilence tolerates.
func (s *seState) tick(f seForge) {
	s.quiet = min(s.quiet+1, seTTL)
	if s.down {
		s.quiet = 0
	}
	if s.down && !f.countsOutage {
		s.silence = protocol.Silence{}
		return
	}
	s.silence = protocol.CountSilence(s.silence, uint64(s.sawKey.rev), 1, seTTL)
	s.silence.For = min(s.silence.For, seTTL)
}

// write performs the actions of owners and of the operator.
func (s *seState) write(a string, f seForge) {
	switch {
	case a == "beat" && !s.dead && !s.lost && s.beats < seWrites:
		if s.lost = !protocol.SessionRenews(s.key.rev != 0 || f.revives, s.key.ended); s.lost {
			return
		}
		if s.deleted {
			s.violation = seFinal
		}
		s.beats, s.revs = s.beats+1, s.revs+1
		s.key, s.quiet = seKey{rev: s.revs}, 0
	case a == "put" && !s.dead && s.puts < 2:
		s.row, s.puts = seRow{s.row.rev + 1, seOurs}, s.puts+1
	case a == "take" && !s.took && !s.dead && s.row.owner == seOurs:
		s.row, s.took = seRow{s.row.rev + 1, seOther}, true
	case a == "vanish" && !s.vanished:
		s.key, s.vanished = seKey{}, true
	}
}

// clean performs the cleaner's actions.
func (s *seState) clean(a string, f seForge) {
	switch {
	case a == "watch key":
		s.observe()
	case a == "watch row" && !(f.forgets && s.deleted):
		s.sawRow = s.row
	case a == "plan" && s.sawRow.owner == seOurs:
		switch protocol.PlanSession(protocol.SessionSeen{Known: s.known || f.assumesAbsent, Ended: s.sawKey.ended, Silence: s.silence, TTL: seTTL}) {
		case protocol.SessionReads:
			s.observe()
		case protocol.SessionEnds:
			s.ending, s.endAt, s.endQuiet = true, s.sawKey.rev, s.quiet == seTTL
		case protocol.SessionSweeps:
			s.deleteAt = s.sawRow.rev
		}
	case a == "store end" && s.ending:
		if !s.key.ended && (s.key.rev == s.endAt || f.endsAlways) {
			if !s.endQuiet {
				s.violation = seWhole
			}
			s.revs++
			s.key = seKey{s.revs, true}
		}
		s.ending, s.endAt, s.endQuiet = false, 0, false
		s.observe()
	case a == "store delete" && s.deleteAt != 0:
		if s.row.owner != seNobody && (s.row.rev == s.deleteAt || f.deletesAlways) {
			if s.row.owner == seOther {
				s.violation = seTaken
			}
			s.row, s.deleted = seRow{rev: s.row.rev + 1}, true
		}
		s.deleteAt = 0
	case a == "remove" && s.key.rev != 0 && !f.keepsKeys:
		s.remove(f)
	}
}

// remove removes the key up to the revision that the cleaner saw, if that is due.
func (s *seState) remove(f seForge) {
	due := sessions.Removable(s.sawKey.ended, time.Duration(s.silence.For), seTTL) || f.removesEarly
	if !due || s.key.rev > s.sawKey.rev && !f.removesAlways {
		return
	}
	if !s.key.ended && s.quiet < seTTL {
		s.violation = seWhole
	}
	s.key = seKey{}
}

func (s *seState) observe() {
	if !s.known || s.key.rev != s.sawKey.rev {
		s.known, s.silence = true, protocol.Silence{}
	}
	s.sawKey = seKey{s.key.rev, s.key.ended || s.sawKey.ended}
}

func sessionModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(sessionModel(seForge{}), modelcheck.Options{}),
		modelcheck.CaseOf(holdModel(hoForge{}), modelcheck.Options{}),
	}
}

func sessionMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, f seForge) {
		all = append(all, modelcheck.MutationOf("session/"+name, sessionModel(f), modelcheck.Options{}, property, 20))
	}
	add("the end is written unconditionally", seWhole, seForge{endsAlways: true})
	add("rows are deleted unconditionally", seTaken, seForge{deletesAlways: true})
	add("silence is counted during an outage", seWhole, seForge{countsOutage: true})
	add("a key that was not delivered counts as absent", seWhole, seForge{assumesAbsent: true})
	add("an owner creates its key again", seFinal, seForge{revives: true})
	add("a session is swept only once", seCleaned, seForge{forgets: true})
	add("a key is removed unconditionally", seWhole, seForge{removesAlways: true})
	add("a key is removed before its TTL", seWhole, seForge{removesEarly: true})
	add("keys are never removed", seLeaves, seForge{keepsKeys: true})
	return append(all, holdMutations()...)
}
