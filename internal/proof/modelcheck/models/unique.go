package models

import (
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// In the unique model a few writers give the values x and y to the rows A, B and C. Each has a view of the log that
// lags as far as the protocol allows, and may stall for any time between two requests. A row's message takes at most
// one flight to reach the leader, which forgets an ID after the duplicate window.
//
// uniquesteps.go has a writer's steps, which follow package unique and the gate. unique.Epochs makes their decisions.
//
// Not modelled: batches, errors of a writer's clock, a server that restarts, and a bucket that takes no marker. The
// two-leaders model covers lost replies and deposed leaders.

// A tick is as long as a lease. A flight then has 2 ticks, an epoch has 10, and the duplicate window has 16.
const (
	uqTick   = time.Second
	uqWindow = 16
	// uqNever is the time limit of a message that has none.
	uqNever = math.MaxInt8

	uqLog, uqWriters, uqTakings = 9, 3, 4
)

var uqEpochs = unique.Epochs{Window: uqWindow * uqTick}

func uqTime(tick uint8) time.Time   { return time.Unix(0, 0).Add(time.Duration(tick) * uqTick) }
func uqTicks(d time.Duration) uint8 { return uint8(d / uqTick) }
func uqStart(epoch uint8) uint8     { return uqTicks(uqEpochs.Start(int64(epoch)).Sub(uqTime(0))) }

// uqRow is a key. The zero value stands for the keys of markers.
type uqRow uint8

const (
	uqA uqRow = iota + 1
	uqB
	uqC
)

// uqValues is a set of unique values.
type uqValues uint8

const (
	uqX uqValues = 1 << iota
	uqY
)

// uqClaim is a message ID, or zero. link is the revision of the chain's previous message.
type uqClaim struct {
	value       uqValues
	epoch, link uint8
}

// uqNote says what may follow a reservation: the row that has a claim, or all puts of the row that shares it.
type uqNote struct {
	claim    uqClaim
	sharedBy uqRow
}

func (r uqRow) key() string { return string('A' + rune(r) - 1) }

var uqShareNotes = [...]string{
	uqA: unique.ShareNote(uqA.key()), uqB: unique.ShareNote(uqB.key()), uqC: unique.ShareNote(uqC.key()),
}

// text returns the note as package unique sees it.
func (n uqNote) text() string {
	if n.claim == (uqClaim{}) {
		return uqShareNotes[n.sharedBy]
	}
	return string([]byte{'0' + byte(n.claim.value), '0' + n.claim.epoch, '0' + n.claim.link})
}

// uqMessage is a row, a delete or a marker. The ith has revision i+1.
type uqMessage struct {
	row      uqRow
	values   uqValues
	isDelete bool
	claim    uqClaim
	note     uqNote
	// at is when it was stored. It is 0 for a message without a claim, since nothing depends on it.
	at uint8
	// sender numbers the writers from 1. It and sentAt are set only for uqForge.datesBySending.
	sender, sentAt uint8
}

type uqState struct {
	log    [uqLog]uqMessage
	n, now uint8
	// isReversed selects the order of a write's claims, which in the product depends on their hashes.
	isReversed bool
	writers    [uqWriters]uqWriter
}

// last returns a row's last message among the first n, and its revision. A row without any counts as deleted.
func (s *uqState) last(row uqRow, n uint8) (uqMessage, uint8) {
	for i, m := range slices.Backward(s.log[:n]) {
		if m.row == row {
			return m, uint8(i) + 1
		}
	}
	return uqMessage{isDelete: true}, 0
}

func (s *uqState) valuesOf(row uqRow, n uint8) uqValues {
	m, _ := s.last(row, n)
	return m.values
}

// probe returns the revision of the message by which the leader recognizes a claim, or 0.
func (s *uqState) probe(claim uqClaim) uint8 {
	for i, m := range s.log[:s.n] {
		if isRemembered := s.now-m.at < uqWindow; m.claim == claim && claim.value != 0 && isRemembered {
			return uint8(i) + 1
		}
	}
	return 0
}

// store returns false if the log is full, which ends the search along this path.
func (s *uqState) store(m uqMessage) bool {
	if s.n == uqLog {
		return false
	}
	if m.claim.value != 0 {
		m.at = s.now
	}
	s.log[s.n] = m
	s.n++
	return true
}

// link describes the last message of a taking's chain.
func (s *uqState) link(t *uqTaking) bucket.Link {
	if t.claim.link == 0 {
		return bucket.Link{}
	}
	if t.isGone {
		return bucket.Link{IsGone: true, Time: uqTime(t.linkAt)}
	}
	return bucket.Link{Note: s.log[t.claim.link-1].note.text(), Time: uqTime(t.linkAt)}
}

type uqWorld struct {
	name string
	// times lists the ticks at which anything happens.
	times []uint8
	// rows are older than the duplicate window, and all writers have them.
	rows    []uqMessage
	writers [][]uqWrite
	// overwrites lets a reservation be gone when a writer reads it.
	overwrites bool
	// reaches names the world's "sometimes" properties.
	reaches []string
	forge   uqForge
}

// uqAction is a step of a writer, or the passing of time. other selects the second of two ways that a step can go.
type uqAction struct {
	verb   string
	writer uint8
	other  bool
}

const uqTimePasses = "time passes"

func (w *uqWorld) actions(s uqState, out []uqAction) []uqAction {
	for i, writes := range w.writers {
		if p := &s.writers[i]; int(p.done) < len(writes) {
			out = append(out, uqAction{uqVerbs[p.phase], uint8(i), false}, uqAction{uqVerbs[p.phase], uint8(i), true})
		}
	}
	return append(out, uqAction{verb: uqTimePasses})
}

func (w *uqWorld) next(s uqState, a uqAction) (uqState, bool) {
	if a.verb == uqTimePasses {
		later := slices.Index(w.times, s.now) + 1
		if later == len(w.times) {
			return s, false
		}
		s.now = w.times[later]
		return s, true
	}

	p := &s.writers[a.writer]
	step := uqStep{
		uqState: &s, uqWriter: p, world: w, forge: &w.forge, write: w.writers[a.writer][p.done], number: a.writer + 1,
	}
	ok := step.take(a.other)
	if int(p.done) == len(w.writers[a.writer]) {
		*p = uqWriter{done: p.done}
	}
	return s, ok
}

// Properties of the unique model.
const (
	uqUnique = "no two rows have one value"
	// A bucket that sources this one would drop such a row. A marker has no time limit, so it may repeat an ID.
	uqFreshID   = "no row has the ID of an earlier message"
	uqRetaken   = "a freed value is taken again"
	uqCancelled = "the row of a reservation is cancelled"
	uqShared    = "a put needs neither a claim nor a condition"
	uqReused    = "a reservation is used again"
)

func uqIsUnique(s uqState) bool {
	a, b, c := s.valuesOf(uqA, s.n), s.valuesOf(uqB, s.n), s.valuesOf(uqC, s.n)
	return a&b == 0 && a&c == 0 && b&c == 0
}

func uqHasFreshID(s uqState) bool {
	if s.n == 0 {
		return true
	}
	last := s.log[s.n-1]
	hasSameID := func(m uqMessage) bool { return m.claim == last.claim }
	return last.row == 0 || last.claim.value == 0 || !slices.ContainsFunc(s.log[:s.n-1], hasSameID)
}

var uqWitnesses = map[string]func(uqState) bool{
	uqRetaken: func(s uqState) bool {
		held := s.valuesOf(uqB, s.n)
		return slices.ContainsFunc(s.log[:s.n], func(m uqMessage) bool { return m.row == uqA && m.values&held != 0 })
	},
	uqCancelled: func(s uqState) bool {
		return slices.ContainsFunc(s.log[:s.n], func(m uqMessage) bool { return m.row == 0 && m.note == uqNote{} })
	},
	uqShared: func(s uqState) bool {
		return slices.ContainsFunc(s.writers[:], func(p uqWriter) bool {
			return p.phase == uqSending && p.count == 0 && p.until != uqNever
		})
	},
	uqReused: func(s uqState) bool {
		return slices.ContainsFunc(s.writers[:], func(p uqWriter) bool {
			return p.phase == uqSending && p.takings[0].isReused
		})
	},
}

func (w uqWorld) model() modelcheck.Model[uqState, uqAction] {
	first := uqState{now: w.times[0]}
	first.n = uint8(copy(first.log[:], w.rows))
	for i := range w.writers {
		first.writers[i] = uqWriter{view: first.n, headAt: first.now}
	}
	reversed := first
	reversed.isReversed = true

	m := modelcheck.Model[uqState, uqAction]{
		Name: w.name, Init: []uqState{first}, Actions: w.actions, Next: w.next, Encode: encodeByHash[uqState],
		Properties: []modelcheck.Property[uqState]{
			modelcheck.Always(uqUnique, uqIsUnique), modelcheck.Always(uqFreshID, uqHasFreshID),
		},
	}
	if w.hasSeveralClaims() {
		m.Init = append(m.Init, reversed)
	}
	for _, name := range w.reaches {
		m.Properties = append(m.Properties, modelcheck.Sometimes(name, uqWitnesses[name]))
	}
	return m
}

// hasSeveralClaims reports whether one write may have more than one claim.
func (w *uqWorld) hasSeveralClaims() bool {
	isEarly := func(tick uint8) bool { return uqEpochs.Oldest(uqTime(tick)) != uqEpochs.At(uqTime(tick)) }
	hasBoth := func(write uqWrite) bool { return write.values == uqX|uqY }
	return slices.ContainsFunc(w.times, isEarly) || slices.ContainsFunc(slices.Concat(w.writers...), hasBoth)
}
