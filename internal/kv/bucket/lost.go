package bucket

import "time"

// This file decides the steps of a conditional write after an attempt got no reply. That is routine: a stream leader
// that steps down drops its proposals in silence.
//
// The write sends the same message again. The leader stores it, or recognizes its ID and names the stored copy. Either
// acknowledgement settles the write.
//
// A server that has restarted knows only the IDs of messages that are not overwritten, so nothing else here relies on
// the ID. It is the condition that keeps a second copy out, and a refusal may be due to the write's own first copy. Of
// the proofs in write.go, only a rival's message in the write's place still counts.
//
// A create changes its condition when it finds a delete marker:
//
//	revision 8   a = 1     the create, whose reply is lost
//	revision 9   delete a  by another client; the servers restart, and forget the ID
//
// An attempt that expected revision 9 would create the row a second time. So the marker must be older than the write.
//
// A write to one replica takes the same steps with an ID that the server ignores. If the first copy is stored, the
// second is refused, and the read of the key finds the ID. If the first copy is late, it is the one that is refused.

// Lost reports that a write was sent but not acknowledged, so the server may have stored it. Expected is the revision
// that its compare-and-swap required, or 0 for a create.
type Lost struct{ Expected uint64 }

func (r Lost) applyTo(w *Write, _ time.Duration) {
	w.attempts = w.attempts.after(Refused{Expected: r.Expected, Creates: r.Expected == 0}, false)
	w.lost, w.plan, w.expect, w.proof = true, planWait, r.Expected, proof{}
	w.unanswered = w.Guarded == 0
}

// RepeatWithin returns how long after its start the write may repeat a lost attempt. The other half of the time is for
// that attempt's way to the leader.
func (w *Write) RepeatWithin() time.Duration { return w.Guarded / 2 }

// MayRepeatOn reports whether a lost attempt may be repeated on a stream that now has the revisions first to last.
//
// A stream that has lost revisions may reuse the expected one. And if the server ignores the ID, nothing refuses a
// second copy of a create once the first is evicted.
func (w *Write) MayRepeatOn(first, last uint64) bool {
	mayBeEvicted := w.Window == 0 && w.expect == 0 && first > w.After+1
	return last >= w.After && !mayBeEvicted
}

// stepAfterLoss is Step for a write with a lost attempt, which is not known to be stored.
func (w *Write) stepAfterLoss(now time.Duration) Action {
	p := &w.proof
	mayRepeat := now < w.RepeatWithin() && !w.mayFollowItself
	switch {
	case p.displaced && w.plan == planFail:
		return Action{Verb: Done, Outcome: OutcomeAbsent}
	case w.plan == planRecheck:
		return Action{Verb: ReadKey}
	case w.plan == planWait && mayRepeat:
		return Action{Verb: Wait}
	case w.plan == planSend && mayRepeat:
		return Action{Verb: Send}
	case p.original != 0:
		return Action{Verb: ReadRevision, Revision: p.original}
	case !p.readKey && w.OwnKey:
		return Action{Verb: ReadKey, ForProof: true}
	case !p.readBegins && w.Begins != 0:
		return Action{Verb: ReadRevision, Revision: w.Begins}
	case !p.marked && w.attempts.duplicate: // the refusal of a batch does not name the stored copy
		return Action{Verb: StoreMarker, WithID: true}
	}
	return Action{Verb: Done, Outcome: OutcomeUnknown}
}
