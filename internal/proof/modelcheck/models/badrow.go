package models

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
)

// The bad-row model has a hook that fails on some values, and a log that keeps its history, so that no restart would skip one.
// The fold is the production machine with the production search. It never restarts. Once the writers have corrected every
// key and stopped, it must be able to reach the head.

const (
	badRowKeys, badRowRevisions = 2, 4

	badRowWell    = "the fold gets well once no key has a bad value"
	badRowHooked  = "the hook has accepted each row"
	badRowCurrent = "the cursor passes no value that is still current without applying it"
	badRowWhole   = "a commit below the size limit shows all of an atomic batch or none"
	badRowOneCall = "below the size limit, the hook gets all of an atomic batch in one call"
	badRowFollows = "a map that a function of Follow keeps equals the rows"
)

type badRowState struct {
	p process
	badRowData
}

type badRowData struct {
	keyAt [badRowRevisions + 1]uint8 // by revision
	// last is the log's last revision, pos what the watch has delivered, and batchAt the first of an atomic batch's two, or 0.
	last, pos, batchAt uint8
	bad, hooked        revs
	rows               [badRowKeys]uint8
	// quiet means that the writers have stopped, and full that a flush has reached its size limit.
	quiet, full, swept, divided bool
	// mapped is the map of a function of Follow, and strayed means that it has differed from the rows at a commit.
	mapped  [badRowKeys]uint8
	strayed bool
}

type badRowWorld struct {
	name  string
	cfg   machine.Config
	seen  func(*badrow.Seen)
	event func(*badrow.Event)
	// keepsOmitted applies the omitted values too.
	keepsOmitted bool
	// restate is nil unless the hook is a function of Follow.
	restate func(c badrow.Chains, at int, applies func(int) bool) (from int, needed bool)
}

func newBadRowWorld(name string, limit int) badRowWorld {
	return badRowWorld{name: name, seen: func(*badrow.Seen) {}, event: func(*badrow.Event) {}, cfg: machine.Config{
		HasStore: true, MaxUpdates: 1, MaxBytes: 1, BulkUpdates: limit, BulkBytes: 1, MaxFailures: 1, GrowAfter: badrow.SearchAfter,
	}}
}

// lastOf returns the last revision of a key, or 0.
func (s *badRowData) lastOf(key uint8) uint8 {
	for rev := s.last; rev > 0; rev-- {
		if s.keyAt[rev] == key {
			return rev
		}
	}
	return 0
}

func (s *badRowData) write(key uint8, bad bool) bool {
	if s.quiet || s.last == badRowRevisions {
		return false
	}
	s.last++
	s.keyAt[s.last] = key
	if bad {
		s.bad |= 1 << s.last
	}
	return true
}

// showsPart reports whether rows have a row of the atomic batch, and an older value of its other key.
func (s *badRowData) showsPart(rows [badRowKeys]uint8) bool {
	first := s.batchAt
	return first != 0 && !s.full && (rows[0] == first && rows[1] <= first || rows[1] == first+1 && rows[0] < first)
}

func (w badRowWorld) next(s badRowState, action string) (_ badRowState, ok bool) {
	switch action {
	case "a good", "a bad", "b good", "b bad":
		ok = s.write(action[0]-'a', action[2:] == "bad")
	case "batch with bad a", "batch with bad b":
		ok = s.batchAt == 0 && s.write(0, action == "batch with bad a") && s.write(1, action == "batch with bad b")
		s.batchAt = s.last - 1
	case "writers stop":
		ok, s.quiet = s.bad&(1<<s.lastOf(0)|1<<s.lastOf(1)) == 0, true
	default:
		in := w.input(&s, action)
		if ok = in != nil; ok {
			s.p.step(in)
		}
	}
	return s, ok
}

// input carries out an action of the fold, and returns its input for the machine, or nil if the action is not possible.
func (w badRowWorld) input(s *badRowState, action string) machine.Input {
	switch {
	case action == "deliver" && s.p.has(askedReceive) && s.pos < s.last:
		var all []change
		for len(all) == 0 || s.pos == s.batchAt {
			s.pos++
			all = append(all, changeOf(s.keyAt[s.pos], s.pos, false))
		}
		return machine.Received{Batch: batchOf(all...).received()}
	case action == "sweep" && !s.swept:
		s.swept = true
		return machine.Injected{}
	case action == "retry" && s.p.has(askedTimer(machine.TimerRetry)):
		return machine.TimerFired{Timer: machine.TimerRetry}
	case action == "hooks" && s.p.has(askedHooks):
		return machine.HooksDone{Err: w.runHook(s), Transient: true}
	case action == "commit" && s.p.has(askedStore):
		return machine.StoreDone{}
	}
	return nil
}

// runHook makes one attempt. If it succeeds, the rows become what the commit will store.
func (w badRowWorld) runHook(s *badRowState) error {
	changes := s.p.changes()
	s.full = s.full || int(s.pos)-int(s.p.m.Committed().Revision()) >= w.cfg.BulkUpdates
	events := make([]badrow.Event, len(changes))
	for i, c := range changes {
		events[i] = badrow.Event{Key: string('a' + rune(c.key())), Revision: uint64(c.rev()), Put: true}
		if left := int(s.batchAt) + 2 - int(c.rev()); s.batchAt != 0 && (left == 1 || left == 2) {
			events[i].WholeAt = i + left
		}
		w.event(&events[i])
	}
	result := new(badrow.Search).Run(badrow.Attempt{
		Events: events, Failures: s.p.m.Failures(), Final: func(error) bool { return false },
		Call: func(lo, hi int, omit []bool) error {
			w.follow(s, changes, events, omit, lo, hi)
			return s.call(changes[lo:hi], omit[lo:hi])
		},
		AskLog: func(events []badrow.Event) (replaced []bool) {
			for _, e := range events {
				last := badrow.Message{Revision: uint64(s.lastOf(e.Key[0] - 'a')), Put: true}
				seen := badrow.Seen{Last: last, Cursor: s.p.flush.Cursor.Revision(), Growing: s.p.m.Growing()}
				w.seen(&seen)
				replaced = append(replaced, badrow.Replaced(e, seen))
			}
			return replaced
		},
	})
	for i, c := range changes {
		if result.Err == nil && (!result.Omitted[i] || w.keepsOmitted) {
			s.rows[c.key()] = c.rev()
		}
	}
	if result.Err == nil && w.restate != nil && s.mapped != s.rows {
		s.strayed = true
	}
	return result.Err
}

// follow changes the map as a function does that looks for bad values only after it has applied all events.
func (w badRowWorld) follow(s *badRowState, changes []change, events []badrow.Event, omit []bool, lo, hi int) {
	if w.restate == nil {
		return
	}
	for at := lo; at < hi; at++ {
		key, from, needed := changes[at].key(), at, true
		if omit[at] {
			from, needed = w.restate(badrow.Link(events), at, func(i int) bool { return !omit[i] })
		}
		switch {
		case !needed:
		case from == badrow.StoredRow:
			s.mapped[key] = s.rows[key]
		default:
			s.mapped[key] = changes[from].rev()
		}
	}
}

// call is one call of the hook.
func (s *badRowData) call(changes []change, omit []bool) error {
	var got revs
	var rows [badRowKeys]uint8
	for i, c := range changes {
		if !omit[i] {
			got, rows[c.key()] = got|1<<c.rev(), c.rev()
		}
	}
	s.divided = s.divided || s.showsPart(rows)
	if got&s.bad != 0 {
		return errFlush
	}
	s.hooked |= got
	return nil
}

func (w badRowWorld) model() modelcheck.Model[badRowState, string] {
	type state = badRowState
	var first state
	first.p.start(w.cfg, kv.Cursor{}, kv.PendingAudit{})
	first.p.step(machine.Opened{})
	cursor := func(s state) uint8 { return uint8(s.p.m.Committed().Revision()) }
	return modelcheck.Model[state, string]{
		Name: w.name, Init: []state{first}, Next: w.next,
		Actions: func(_ state, out []string) []string {
			return append(out, "a good", "a bad", "b good", "b bad", "batch with bad a", "batch with bad b", "writers stop",
				"deliver", "sweep", "retry", "hooks", "commit")
		},
		Encode: func(s state, out []byte) []byte {
			out = append(append(out, s.keyAt[:]...), s.rows[:]...)
			out = append(append(out, s.mapped[:]...), flags(s.strayed))
			return s.p.appendState(append(out, s.last, s.pos, s.batchAt, byte(s.bad), byte(s.hooked), flags(s.quiet, s.full, s.swept, s.divided)))
		},
		ShowState: func(s state) string { return fmt.Sprintf("%+v, %v", s.badRowData, &s.p) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Reachable(badRowWell, func(s state) bool { return !s.quiet || cursor(s) == s.last && s.p.queued == 0 }),
			modelcheck.Always(badRowHooked, func(s state) bool { return (s.hooked | 1).covers(1<<s.rows[0] | 1<<s.rows[1]) }),
			modelcheck.Always(badRowCurrent, func(s state) bool {
				return !slices.ContainsFunc([]uint8{0, 1}, func(key uint8) bool { return s.lastOf(key) <= cursor(s) && s.rows[key] != s.lastOf(key) })
			}),
			modelcheck.Always(badRowWhole, func(s state) bool { return !s.showsPart(s.rows) }),
			modelcheck.Always(badRowOneCall, func(s state) bool { return !s.divided }),
			modelcheck.Always(badRowFollows, func(s state) bool { return !s.strayed }),
			modelcheck.Sometimes("the cursor has passed a bad value", func(s state) bool { return s.bad&upTo(cursor(s)) != 0 }),
		},
	}
}

func badRowModels() []modelcheck.Case {
	follows := newBadRowWorld("bad-row-follow", 3)
	follows.restate = badrow.Chains.Restate
	return []modelcheck.Case{
		modelcheck.CaseOf(newBadRowWorld("bad-row", 100).model(), modelcheck.Options{}),
		modelcheck.CaseOf(newBadRowWorld("bad-row-far-behind", 2).model(), modelcheck.Options{}),
		modelcheck.CaseOf(follows.model(), modelcheck.Options{}),
		modelcheck.CaseOf(crashLoopModel(crashLoopForge{}), modelcheck.Options{}),
	}
}

func badRowMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, limit int, forge func(*badRowWorld), ignore ...string) {
		w := newBadRowWorld("bad-row", limit)
		forge(&w)
		all = append(all, modelcheck.MutationOf("bad-row/"+name, w.model(), modelcheck.Options{Ignore: ignore}, property, 25))
	}
	add("the log is not asked", badRowWell, 2, func(w *badRowWorld) { w.seen = func(s *badrow.Seen) { *s = badrow.Seen{} } })
	add("a full flush waits for the correction", badRowWell, 2, func(w *badRowWorld) { w.seen = func(s *badrow.Seen) { s.Growing = true } })
	add("a flush does not wait for the correction", badRowWhole, 100, func(w *badRowWorld) { w.seen = func(s *badrow.Seen) { s.Growing = false } }, badRowOneCall)
	add("a value counts as its own correction", badRowCurrent, 2, func(w *badRowWorld) { w.event = func(e *badrow.Event) { e.Revision-- } })
	add("the search divides an atomic batch", badRowOneCall, 100, func(w *badRowWorld) { w.event = func(e *badrow.Event) { e.WholeAt = 0 } })
	add("an omitted value becomes a row", badRowHooked, 2, func(w *badRowWorld) { w.keepsOmitted = true })
	add("an omitted value is not restated", badRowFollows, 3, func(w *badRowWorld) {
		w.restate = func(badrow.Chains, int, func(int) bool) (int, bool) { return 0, false }
	})
	add("a restatement ignores the flush's earlier events", badRowFollows, 3, func(w *badRowWorld) {
		w.restate = func(c badrow.Chains, at int, _ func(int) bool) (int, bool) {
			return c.Restate(at, func(int) bool { return false })
		}
	})
	return append(all, crashLoopMutations()...)
}
