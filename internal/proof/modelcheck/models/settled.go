package models

import (
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the settled model a fold follows a bucket with a history of 1 and three keys. The last key is out of its scope. Each message
// is a put or a delete. In the variant with a mirror, the fold follows a copy that skips overwritten messages too.

const (
	settledComplete = "reads see every write up to the settled revision, or a later value of its key"
	settledOwnWrite = "a write counts as read only if reads see it or a later value of its key"
	settledNotLost  = "no write counts as lost while the bucket only overwrites"
	settledEnds     = "the fold can always settle at the last revision"
	settledTrails   = "the cursor passes a write that reads do not see"

	settledKeys, settledOutside, settledMessages = 3, 2, 4
)

type settledMessage struct {
	key     uint8
	removes bool
}

type settledState struct {
	log  [settledMessages + 1]settledMessage // by revision
	last uint8
	// The log that the fold follows: its head, and the revision of each key.
	head uint8
	has  [settledKeys]uint8

	w                              protocol.Whole
	applied                        [settledOutside]uint8 // the revision of each key's last applied message
	own, copied, skipped, ofMirror uint8
	asking                         bool
	answer                         uint8 // the head, while asking
}

// settledWorld has the variant and the mutations.
type settledWorld struct {
	mirror bool

	cursorSettles, drainedEarly bool
	forgeMirror                 func(*settle.Mirror)
	write                       func(*settle.Write)
}

// settledAction is a step of the fold or the mirror, or a write if it has no name.
type settledAction struct {
	name string
	settledMessage
}

// copyNext stores the origin's next message in the followed log, skipping those that were overwritten.
func (s *settledState) copyNext() {
	for rev := s.head + 1; rev <= s.last; rev++ {
		if !s.overwritten(rev) {
			s.head, s.has[s.log[rev].key] = rev, rev
			return
		}
	}
}

func (s *settledState) overwritten(rev uint8) bool {
	for later := rev + 1; later <= s.last; later++ {
		if s.log[later].key == s.log[rev].key {
			return true
		}
	}
	return false
}

// following returns the first message in scope after the frontier, or 0.
func (s *settledState) following() (first uint8) {
	for _, rev := range s.has[:settledOutside] {
		if uint64(rev) > s.w.Frontier && (first == 0 || rev < first) {
			first = rev
		}
	}
	return first
}

func (m settledWorld) next(was settledState, a settledAction) (settledState, bool) {
	s := was
	switch following := s.following(); {
	case a.name == "" && s.last < settledMessages:
		s.last++
		s.log[s.last] = a.settledMessage
		if !m.mirror {
			s.copyNext()
		}
	case a.name == "copy":
		s.copyNext()
	case a.name == "lose the watch":
		s.w, s.asking, s.answer = protocol.StartWhole(s.w.Frontier, uint64(s.head)), false, 0
	case a.name == "read the head" && !s.asking:
		s.asking, s.answer = true, s.head
		if m.mirror && s.head == s.last && s.own >= s.copied {
			s.copied = s.head
		}
	case a.name == "look ahead" && s.asking:
		s.w, s.asking, s.answer = s.w.Answered(uint64(s.answer), following != 0), false, 0
	case a.name == "deliver" && !s.asking && following != 0:
		s.skipTo(following - 1)
		s.w, s.applied[s.log[following].key] = s.w.Received(uint64(following), false, false), following
	case a.name == "deliver" && !s.asking:
		s.skipTo(s.head)
	case a.name == "drain" && !s.asking && (following == 0 || m.drainedEarly):
		s.w = s.w.Drained(uint64(s.head))
	}
	s.own = uint8(settle.Revision(uint64(s.own), s.w))
	if m.mirror {
		s.ofMirror = uint8(settle.OfMirror(uint64(s.ofMirror), m.mirrorOf(s)))
	}
	return s, s != was
}

func (s *settledState) skipTo(rev uint8) {
	if uint64(rev) > s.w.Frontier {
		s.w, s.skipped = s.w.Reached(uint64(rev)), rev
	}
}

func (m settledWorld) mirrorOf(s settledState) settle.Mirror {
	mirror := settle.Mirror{Own: uint64(s.own), Copied: uint64(s.copied), Skipped: uint64(s.skipped)}
	if m.forgeMirror != nil {
		m.forgeMirror(&mirror)
	}
	return mirror
}

func (m settledWorld) settled(s settledState) uint64 {
	switch {
	case m.cursorSettles:
		return s.w.Frontier
	case m.mirror:
		return uint64(s.ofMirror)
	}
	return uint64(s.own)
}

// row returns the revision of a key's row, or 0 if reads find none.
func (s settledState) row(key uint8) uint8 {
	if rev := s.applied[key]; !s.log[rev].removes {
		return rev
	}
	return 0
}

// sees reports whether reads return what the write at rev left, or what a later write of its key did.
func (s settledState) sees(rev uint8) bool {
	message := s.log[rev]
	return message.key == settledOutside || s.applied[message.key] >= rev || message.removes && s.row(message.key) == 0
}

func (s settledState) seesAll(last uint64) bool {
	for rev := uint8(1); uint64(rev) <= last; rev++ {
		if !s.sees(rev) {
			return false
		}
	}
	return true
}

// everyWrite returns a property that holds if ok does for each write in scope, as its writer would describe it.
func (m settledWorld) everyWrite(ok func(s settledState, w settle.Write) bool) func(settledState) bool {
	return func(s settledState) bool {
		for rev := uint8(1); rev <= s.last; rev++ {
			message := s.log[rev]
			if message.key == settledOutside {
				continue
			}
			w := settle.Write{Revision: uint64(rev), Removes: message.removes, Stored: uint64(s.row(message.key)), Cursor: s.w.Frontier, Settled: m.settled(s)}
			if m.write != nil {
				m.write(&w)
			}
			if !ok(s, w) {
				return false
			}
		}
		return true
	}
}

func (m settledWorld) model() modelcheck.Model[settledState, settledAction] {
	name := "settled"
	if m.mirror {
		name += "-mirror"
	}
	return modelcheck.Model[settledState, settledAction]{
		Name: name, Init: []settledState{{w: protocol.StartWhole(0, 0)}}, Next: m.next,
		Actions: func(_ settledState, out []settledAction) []settledAction {
			for i := range uint8(2*settledKeys - 1) { // the key outside the scope is only put
				out = append(out, settledAction{key: i % settledKeys, removes: i >= settledKeys})
			}
			for _, step := range []string{"copy", "deliver", "drain", "read the head", "look ahead", "lose the watch"} {
				out = append(out, settledAction{name: step})
			}
			return out
		},
		Encode: func(s settledState, out []byte) []byte {
			for _, message := range s.log {
				out = append(out, message.key<<1|flags(message.removes))
			}
			out = append(append(out, s.has[:]...), s.applied[:]...)
			return append(out, s.last, s.head, s.own, s.copied, s.skipped, s.ofMirror, s.answer, byte(s.w.Frontier), byte(s.w.Goal), flags(s.asking, s.w.Gap, s.w.Covered))
		},
		Properties: []modelcheck.Property[settledState]{
			modelcheck.Always(settledComplete, func(s settledState) bool { return s.seesAll(m.settled(s)) }),
			modelcheck.Always(settledOwnWrite, m.everyWrite(func(s settledState, w settle.Write) bool { return !settle.IsRead(w) || s.sees(uint8(w.Revision)) })),
			modelcheck.Always(settledNotLost, m.everyWrite(func(_ settledState, w settle.Write) bool { return !settle.IsLost(w) })),
			modelcheck.Reachable(settledEnds, func(s settledState) bool { return m.settled(s) == uint64(s.last) }),
			modelcheck.Sometimes(settledTrails, func(s settledState) bool { return !s.seesAll(s.w.Frontier) }),
		},
	}
}

func settledModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(settledWorld{}.model(), modelcheck.Options{}),
		modelcheck.CaseOf(settledWorld{mirror: true}.model(), modelcheck.Options{}),
	}
}

func settledMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w settledWorld, ignore ...string) {
		all = append(all, modelcheck.MutationOf("settled/"+name, w.model(), modelcheck.Options{Ignore: ignore}, property, 10))
	}
	add("the cursor counts as settled", settledComplete, settledWorld{cursorSettles: true})
	add("a watch counts as drained with a message to deliver", settledComplete, settledWorld{drainedEarly: true})
	add("a mirror that lags counts as its origin", settledComplete, settledWorld{mirror: true, forgeMirror: func(m *settle.Mirror) { m.Skipped = 0 }})
	add("a mirror's head covers the revisions below it", settledComplete, settledWorld{mirror: true, forgeMirror: func(m *settle.Mirror) { m.Copied = min(m.Copied, m.Own) }})
	add("a write is read once the cursor has passed it", settledOwnWrite, settledWorld{write: func(w *settle.Write) { w.Stored = w.Revision }})
	add("an absent row shows that the write was deleted", settledOwnWrite, settledWorld{write: func(w *settle.Write) { w.Removes = true }})
	add("a write is lost once the cursor has passed it", settledNotLost, settledWorld{write: func(w *settle.Write) { w.Settled = w.Cursor }}, settledOwnWrite)
	return all
}
