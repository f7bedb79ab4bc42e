package models

import (
	"slices"

	"github.com/typedfold/fold/internal/fold/write/unique"
)

// This file has the steps of a writer in the unique model. Each step makes at most one request that others can affect.

// uqWrite is a put, unless it creates or deletes. isBusy makes it ask for a share of a value that it keeps.
type uqWrite struct {
	row                      uqRow
	values                   uqValues
	creates, deletes, isBusy bool
}

type uqPhase uint8

const (
	uqBeginning uqPhase = iota
	uqFollowing
	uqJudging
	uqReadingHead
	uqChecking
	uqClaiming
	uqReserving
	uqSending
)

var uqVerbs = [...]string{
	uqBeginning: "begin", uqFollowing: "follow a chain", uqJudging: "judge a link", uqReadingHead: "read the head",
	uqChecking: "check", uqClaiming: "claim", uqReserving: "reserve", uqSending: "send",
}

// uqWriter is a process.
type uqWriter struct {
	// done counts its writes that are stored or refused.
	done uint8
	// view is the length of the log that it has. headAt is when it last renewed that for an epoch.
	view, headAt uint8
	share        uqShare

	// reread is the length of the log when the present write last read its row.
	reread      uint8
	isContested bool
	uqAttempt
}

// uqShare lets a process put a value in a row without a claim or a condition.
type uqShare struct {
	row   uqRow
	value uqValues
	until uint8
}

type uqAttempt struct {
	phase uqPhase
	// The attempt has count takings, and the phase has dealt with the first few of them, up to current.
	takings        [uqTakings]uqTaking
	count, current uint8
	// claim is the ID of the row's message, and keeps the revision that it must replace. Either may be zero.
	claim uqClaim
	keeps uint8
	// until is the last tick at which the row may be sent. claimedAt is set only for uqForge.datesBySending.
	until, claimedAt uint8
}

// uqTaking is one claim. Its note is zero if it is on the row.
type uqTaking struct {
	claim             uqClaim
	note              uqNote
	asShare, isReused bool
	// isGone and linkAt describe the chain's last message.
	isGone bool
	linkAt uint8
}

func (t *uqTaking) needsMarker() bool { return t.note != uqNote{} && !t.isReused }

// uqStep is one step of one writer.
type uqStep struct {
	*uqState
	*uqWriter
	world  *uqWorld
	forge  *uqForge
	write  uqWrite
	number uint8
}

// take returns false if the step can't go that way.
func (s uqStep) take(other bool) bool {
	switch s.phase {
	case uqBeginning:
		return s.maybeCatchUp(other) && s.begin()
	case uqFollowing:
		return s.follow(other)
	case uqJudging:
		return !other && s.judge()
	case uqReadingHead:
		s.view, s.phase = s.n, uqChecking
	case uqChecking:
		return s.maybeCatchUp(other) && s.check()
	case uqClaiming:
		s.beginClaims()
	case uqReserving:
		return !other && s.reserve()
	case uqSending:
		return s.send(other)
	}
	return !other
}

// maybeCatchUp lets the view be newer than it has to be.
func (s uqStep) maybeCatchUp(catchesUp bool) bool {
	if !catchesUp {
		return true
	}
	lags := s.view < s.n
	s.view = s.n
	return lags
}

func (s uqStep) finish() {
	s.done++
	s.reread, s.isContested, s.uqAttempt = 0, false, uqAttempt{}
}

func (s uqStep) contest() { s.isContested, s.uqAttempt = true, uqAttempt{} }

func (s uqStep) enter(phase uqPhase) { s.phase, s.current = phase, 0 }

// begin decides how each value is protected, and lists the claims.
func (s uqStep) begin() bool {
	s.until = uqNever
	old, revision := s.last(s.write.row, max(s.view, s.reread))
	needsShare := false
	for _, value := range []uqValues{uqX, uqY} {
		isKept := old.values&value != 0 && !s.write.creates
		hasShare := s.share.row == s.write.row && s.share.value == value && s.now <= s.share.until
		switch {
		case s.write.values&value == 0:
		case hasShare:
			s.until = min(s.until, s.share.until)
		case isKept && !s.write.isBusy:
			s.keeps = revision
		default:
			s.addTakings(value, isKept)
			needsShare = needsShare || isKept
		}
	}
	if s.isReversed {
		slices.Reverse(s.takings[:s.count])
	}

	switch {
	case s.count == 0:
		s.phase = uqSending
	case s.isContested || needsShare:
		s.phase = uqFollowing
	default:
		s.assignRow()
		s.phase = uqChecking
	}
	return true
}

// addTakings adds a value's claim in each epoch whose messages the view may lack.
func (s uqStep) addTakings(value uqValues, asShare bool) {
	now := uqTime(s.now)
	if isRecent := uqEpochs.Oldest(uqTime(s.headAt)) == uqEpochs.Oldest(now); !isRecent && !s.forge.neverRenews {
		s.view, s.headAt = s.n, s.now
	}
	present := uint8(uqEpochs.At(now))
	oldest := uint8(max(uqEpochs.Oldest(uqTime(s.headAt)), int64(present)-1))
	if s.forge.skipsPreviousEpoch {
		oldest = present
	}

	if !s.forge.outlastsEpoch {
		s.until = min(s.until, uqStart(present+1)-1)
	}
	if oldest < present && !s.forge.outlastsPreviousEpoch {
		// A flight later, the leader begins to forget the chains of the previous epoch.
		s.until = min(s.until, uqStart(present)+2*uqTicks(uqEpochs.Flight())-1)
	}
	if s.forge.noEpochs {
		oldest, present = 0, 0
	}
	for epoch := oldest; epoch <= present; epoch++ {
		s.takings[s.count] = uqTaking{claim: uqClaim{value: value, epoch: epoch}, asShare: asShare}
		s.count++
	}
}

// assignRow gives the row's message the last of its claims, and the others their notes.
func (s uqStep) assignRow() {
	for i := range slices.Backward(s.takings[:s.count]) {
		switch t := &s.takings[i]; {
		case t.asShare:
			t.note.sharedBy = s.write.row
		case s.claim == uqClaim{}:
			s.claim = t.claim
		case !s.forge.reservesNothing:
			t.note.claim = s.claim
		}
	}
}

// follow finds the end of one chain. If isGone is true, it ends with a marker that has been overwritten.
func (s uqStep) follow(isGone bool) bool {
	t := &s.takings[s.current]
	for next := s.probe(t.claim); next != 0; next = s.probe(t.claim) {
		t.claim.link = next
	}
	var last uqMessage
	if t.claim.link != 0 {
		last = s.log[t.claim.link-1]
	}
	isMarker := t.claim.link != 0 && last.row == 0
	if isGone && !(isMarker && s.world.overwrites) {
		return false
	}

	if isMarker {
		t.isGone, t.linkAt = isGone, last.at
	}
	if last.sender == s.number {
		t.linkAt = last.sentAt
	}
	if !s.forge.followsOwnShare {
		t.asShare = t.asShare || uqEpochs.MustShare(s.link(t), s.write.row.key(), uqTime(s.now))
	}
	if s.current++; s.current < s.count {
		return true
	}

	s.assignRow()
	s.enter(uqJudging)
	if areEmpty := !slices.ContainsFunc(s.takings[:], func(t uqTaking) bool { return t.claim.link != 0 }); areEmpty {
		s.phase = uqChecking
	} else if s.forge.readsHeadEarly {
		s.view = s.n
	}
	return true
}

// judge deals with the last message of one chain.
func (s uqStep) judge() bool {
	t := &s.takings[s.current]
	verdict := uqEpochs.Judge(s.link(t), t.note.text(), uqTime(s.now))
	if s.forge.verdict != nil {
		verdict = s.forge.verdict(s, t, verdict)
	}
	switch verdict {
	case unique.Reuse:
		t.isReused = true
	case unique.Wait:
		s.contest()
		return true
	case unique.SettleRow: // the grace for the reserver is one of the writer's stalls
		row := s.log[t.claim.link-1].note.claim
		if s.probe(row) == 0 && !s.store(uqMessage{claim: row}) {
			return false
		}
	}

	switch s.current++; {
	case s.current < s.count:
	case s.forge.readsHeadEarly, s.forge.neverCatchesUp:
		s.enter(uqChecking)
	default:
		s.enter(uqReadingHead)
	}
	return true
}

// check refuses the write if another row has one of its values in the view, and a read confirms that.
func (s uqStep) check() bool {
	var taken uqValues
	for row := uqA; row <= uqC; row++ {
		if row != s.write.row {
			taken |= s.valuesOf(row, s.view) & s.valuesOf(row, s.n)
		}
	}
	isRefused := slices.ContainsFunc(s.takings[:s.count], func(t uqTaking) bool { return taken&t.claim.value != 0 })
	own, _ := s.last(s.write.row, s.n)
	leavesItToBucket := s.forge.sendsDoomedCreate && s.write.creates && !own.isDelete
	switch {
	case isRefused && !leavesItToBucket:
		s.finish()
	case slices.ContainsFunc(s.takings[:s.count], func(t uqTaking) bool { return t.needsMarker() }):
		s.phase = uqClaiming
	default:
		s.beginClaims()
	}
	return true
}

// beginClaims limits the row's message to the leases of its reservations.
func (s uqStep) beginClaims() {
	lease := uqTicks(uqEpochs.Lease())
	for _, t := range s.takings[:s.count] {
		switch {
		case s.forge.outlastsLease:
		case t.isReused:
			s.until = min(s.until, t.linkAt+lease)
		case t.needsMarker():
			s.until = min(s.until, s.now+lease)
		}
	}
	if s.forge.datesBySending {
		s.claimedAt = s.now
	}
	s.enter(uqReserving)
	s.seekMarker()
}

// reserve stores one marker. No time limit applies to that.
func (s uqStep) reserve() bool {
	t := &s.takings[s.current]
	if s.probe(t.claim) != 0 {
		s.contest()
		return true
	}
	marker := uqMessage{claim: t.claim, note: t.note}
	if s.forge.datesBySending {
		marker.sender, marker.sentAt = s.number, s.claimedAt
	}
	s.current++
	s.seekMarker()
	return s.store(marker)
}

// seekMarker advances to the next marker that must be stored, or else to the row.
func (s uqStep) seekMarker() {
	for ; s.current < s.count; s.current++ {
		if s.takings[s.current].needsMarker() {
			return
		}
	}

	takings := s.takings[:s.count]
	for _, t := range takings {
		isUnshared := func(u uqTaking) bool { return u.claim.value == t.claim.value && !u.asShare }
		coversAllEpochs := !slices.ContainsFunc(takings, isUnshared)
		if t.asShare && (coversAllEpochs || s.forge.sharesOneEpoch) {
			s.share = uqShare{row: s.write.row, value: t.claim.value, until: s.until}
		}
	}
	if s.now > s.until {
		s.contest()
		return
	}
	s.enter(uqSending)
}

// send has the leader process the row, which was sent in time. If isTooLate is true, the writer has missed that time.
func (s uqStep) send(isTooLate bool) bool {
	if isTooLate {
		hasEnded := s.now > s.until
		s.contest()
		return hasEnded
	}
	if s.now > s.until+uqTicks(uqEpochs.Flight()) {
		return false
	}

	m := uqMessage{row: s.write.row, values: s.write.values, isDelete: s.write.deletes, claim: s.claim}
	if s.forge.noClaim {
		m.claim = uqClaim{}
	}
	old, revision := s.last(m.row, s.n)
	switch {
	case s.probe(m.claim) != 0:
		s.contest()
	case s.keeps != 0 && s.keeps != revision && !s.forge.noCondition:
		s.reread, s.uqAttempt = s.n, uqAttempt{}
	case s.write.creates && !old.isDelete:
		s.finish()
	default:
		s.finish()
		return s.store(m)
	}
	return true
}
