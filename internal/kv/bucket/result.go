package bucket

import (
	"math"
	"time"
)

// This file has the results of a write's actions, and what each of them proves. write.go numbers the proofs.

// Result is the result of an [Action].
type Result interface {
	applyTo(w *Write, now time.Duration)
}

// Stored is the acknowledgement of an attempt, whose first message is at Revision.
type Stored struct{ Revision uint64 }

func (r Stored) applyTo(w *Write, _ time.Duration) { w.stored = r.Revision }

// Unanswered reports that a request got no usable reply. Unlike after [Lost], the request is not sent again.
type Unanswered struct{}

func (Unanswered) applyTo(w *Write, _ time.Duration) { w.unanswered = true }

// Cause says what may follow a refusal.
type Cause uint8

const (
	// Lasting is a refusal that another attempt would get too.
	Lasting Cause = iota
	// Passing is a refusal that says nothing of the write's conditions, as during an election.
	Passing
	// Busy means that another write to a key of the write's conditions was in flight.
	Busy
	// Mismatch means that a condition has failed.
	Mismatch
)

// Refused is the result of an attempt that was refused, or was not sent.
type Refused struct {
	Cause Cause
	// Open is true if the attempt was sent, and another leader may accept it. The other fields count only then.
	Open bool
	// Expected is the highest revision that the attempt expected of a key. Creates is true if it expected no message.
	Expected uint64
	Creates  bool
	// Named is the key's revision according to the leader, or 0.
	Named uint64
	// Duplicate is true if the leader has recognized the ID of an earlier attempt, or a claim. ClaimedAt is the
	// revision of the message with that claim, or 0.
	Duplicate bool
	ClaimedAt uint64
}

func (r Refused) applyTo(w *Write, now time.Duration) {
	if r.Open {
		w.attempts, w.proof = w.attempts.after(r, w.remembersID(now) && !w.lost), proof{}
		w.expect, w.refused = r.Expected, now
		if w.remembersID(now) {
			w.proof.original = r.ClaimedAt
		}
	}
	// After the rival's commit, a second attempt gets proof 1 for free. But on a hot key it meets the next rival, and
	// the write would run out of attempts without learning that it has lost.
	keyIsHot := r.Cause == Busy && w.wasBusy
	switch {
	case r.Cause == Lasting:
		w.plan = planFail
	case r.Cause == Mismatch, keyIsHot:
		w.plan = planRecheck
	default:
		w.plan = planWait
	}
	w.wasBusy = w.wasBusy || r.Cause == Busy
}

// Waited is the result of Wait. GivesUp is true if the write has used up its attempts or its time.
type Waited struct{ GivesUp bool }

func (r Waited) applyTo(w *Write, _ time.Duration) {
	w.plan = planSend
	if r.GivesUp {
		w.plan = planFail
	}
}

// KeyRead is the result of ReadKey.
type KeyRead struct {
	// Holds is true if the conditions may still hold. It is false if one has failed, or if a read has.
	Holds bool
	// Adopted holds a create's new expected revision, such as that of a delete marker, or 0 if it is unchanged.
	// For a batch, it holds the highest one. See [Adopt].
	Adopted uint64

	// The other fields are only for a write with OwnKey, except that a batch that is found sets Own and Revision.

	// Expect is the revision that the next attempt would expect. It changes if a create finds a delete marker.
	Expect uint64
	// Revision is that of the key's last message, or 0 if it has none.
	Revision uint64
	// Own is true if that message has the write's ID. Follows is true if it is a rival's, with the condition of the
	// last attempt.
	Own, Follows bool
	// Current is true if the read is confirmed to be no older than the last refusal. Unproven is true if that rests
	// only on a leader's recent contact with a majority.
	Current, Unproven bool
}

// Adopt returns KeyRead.Adopted for one key. A key that has lost its messages may have done so at any time.
func Adopt(expected, next uint64) uint64 {
	switch next {
	case expected:
		return 0
	case 0:
		return math.MaxUint64
	}
	return next
}

func (r KeyRead) applyTo(w *Write, _ time.Duration) {
	a := w.attempts
	if r.Own {
		w.stored = r.Revision
	}
	// A key can be absent many times, so a stale read may show the rival of an earlier create.
	lostToRival := r.Follows && !a.mixed && (w.expect != 0 || r.Current)
	// A stored attempt would have moved the key past the expected revision, and past any that a leader has named.
	fellBehind := r.Revision < a.expected && !a.creates && !a.mixed && !r.Unproven
	isAsNamed := r.Revision == a.clearAt && r.Revision != 0
	w.proof.readKey, w.proof.displaced = true, lostToRival && w.expect != 0
	w.proof.absent = w.proof.absent || lostToRival
	w.proof.unmoved = r.Current && (fellBehind || isAsNamed)
	switch {
	case w.plan != planRecheck:
	case r.Holds:
		w.plan, w.expect = planWait, r.Expect
		isOlder := r.Adopted <= w.After || r.Adopted == a.clearAt
		w.mayFollowItself = w.mayFollowItself || !isOlder
	default:
		w.plan = planFail
	}
}

// RevisionRead is the result of ReadRevision. Both flags are false if the message is gone.
type RevisionRead struct {
	// Own is true for an attempt of the write, and Other for any other message.
	Own, Other bool
}

func (r RevisionRead) applyTo(w *Write, _ time.Duration) {
	p, revision := &w.proof, w.Begins
	if p.original != 0 { // another message with the ID is one of the write's markers, or a rival's
		revision, p.original = p.original, 0
		if claimIsGone := w.HasClaims && !r.Own && !r.Other; claimIsGone && p.hasTenure {
			p.needsTenure, p.marked = true, false
		}
	} else {
		p.readBegins, p.displaced = true, r.Other
	}
	if r.Own {
		w.stored = revision
	}
	p.absent = p.absent || r.Other
}

// InfoRead is the result of ReadInfo.
type InfoRead struct {
	SoleLeader bool
	// HasTenure is true if no earlier leader was left at the first attempt.
	HasTenure bool
}

func (r InfoRead) applyTo(w *Write, _ time.Duration) {
	w.proof.readInfo, w.proof.readInfoAgain = true, w.proof.marker != 0
	w.proof.absent, w.proof.hasTenure = w.proof.absent || r.SoleLeader, r.HasTenure
}

// Marked is the result of StoreMarker. The zero value means that the bucket takes no marker.
type Marked struct {
	// Revision is that of the marker. If Duplicate is true, it is that of an earlier message with the ID.
	Revision  uint64
	Duplicate bool
	// Again is true if the marker was refused for now, or its reply was lost.
	Again bool
}

func (r Marked) applyTo(w *Write, now time.Duration) {
	p := &w.proof
	isFirst := p.markers == 0
	p.markers, p.marked = min(p.markers+1, 2), !r.Again
	switch {
	case r.Duplicate && isFirst && !w.HasClaims:
		w.stored = r.Revision
	case r.Duplicate && w.remembersID(now):
		p.original = r.Revision
	case r.Revision != 0 && !r.Duplicate:
		cancels := w.remembersID(now) && !p.needsTenure
		p.marker, p.absent = r.Revision, p.absent || cancels
	}
}
