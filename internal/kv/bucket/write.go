package bucket

import "time"

// This file decides each step of a write. The caller sends the requests, and passes their results to Write.Step.
//
// The obvious design sends the message, and reports the reply. That works for an acknowledgement, which follows a Raft
// commit. It fails for a refusal, because a stream leader checks a message's condition before it proposes the message,
// so no quorum stands behind a refusal. As a partition heals, a deposed leader and its successor can both get a
// message:
//
//	revision 7        a = 1    the last write that server A has; A is then cut off, and B is elected
//	revision 8        a = 2    stored by B
//	Update(a, at 8)            reaches both: A refuses it at once, and B stores it at revision 9
//
// The client takes the first reply, which is A's. If the write returned a conflict now, its caller would apply the same
// change a second time. If it sent an unconditional message again, that would be stored twice.
//
// So a refusal leaves the attempt open, and a write fails only with a proof that no open attempt is or will be stored.
// It asks for these proofs in this order, unless it has come across one already:
//
//  1. The refusal names a later revision of the key than the expected one. Even a deposed leader knows only committed
//     revisions. This costs nothing, and settles most lost races.
//  2. The stream's info shows that there was only one leader, which has then refused the only copy. See Unanimity.
//  3. A rival's message directly follows the expected revision. Only one message can.
//  4. A marker with the write's ID is stored. The leader drops any later message with that ID, and if an attempt is
//     stored already, it drops the marker and names that attempt.
//  5. A confirmed read shows that the key has not moved. This comes late, since an expired message leaves no trace.
//  6. A marker is stored, and the info shows that the leader that stored it has been the only one. See Tenure.
//
// While a replica is down, proof 2 never holds, and under contention neither do 3 and 5. A lost race then needs proof
// 4, or proof 6 if the server can't deduplicate. Without both, the outcome is unknown.
//
// The ID may be a claim, which rivals send too. A message with it then proves nothing until a read shows whose it is.
// If that message is overwritten, no read can, and no marker with the claim is stored. Proof 6 then replaces proof 4.

// Write is the state of one write across its attempts. Set the exported fields, and call [Write.Step] with nil.
type Write struct {
	// OwnKey is true if the write is one message that expects a revision of its own key.
	OwnKey bool
	// Begins is the revision at which a batch with a Match would begin, and otherwise 0.
	Begins uint64
	// Window is how long the leader recognizes the write's ID in another message, or 0 if it does not.
	Window time.Duration
	// HasClaims is true if a duplicate ID may be a rival's.
	HasClaims bool
	// Guarded limits retries after a lost reply: for this long, the compare-and-swap rejects a duplicate.
	// Zero disables those retries.
	Guarded time.Duration
	// After holds a revision from before the write began, or 0. A create may retry over a delete marker up to this
	// revision, since that marker can't have deleted the create's own value.
	After uint64

	plan plan
	// expect is the revision of its own key that the next attempt would expect.
	expect uint64
	// began is when the first open attempt was sent, and refused is when the last one was refused.
	began, refused time.Duration
	// stored is the revision of the write's first message, once that is known to be stored.
	stored uint64
	// wasBusy is true once a leader has refused an attempt because another write was in flight.
	wasBusy bool
	// unanswered is true if a request has failed, so that the write can learn no more.
	unanswered bool
	// lost is true once an attempt has got no reply; see lost.go. mayFollowItself is true if the conditions have
	// changed to a state that may have come after an attempt.
	lost, mayFollowItself bool

	attempts attempts
	proof    proof
}

// plan is what a write does once it is safe.
type plan uint8

const (
	planSend    plan = iota // make an attempt
	planWait                // wait, and then make one
	planRecheck             // read the keys, to learn whether the conditions still hold
	planFail                // return the last error
)

// proof has what a write has learned since its last refusal.
type proof struct {
	// absent is true once no open attempt is stored, and none will be. unmoved is proof 5.
	absent, unmoved bool
	// displaced is true if another writer's message is in the only place that the write could have.
	displaced bool
	// hasTenure is true if a marker can complete proof 6. needsTenure is true if the marker has to do that,
	// and so goes without the ID.
	hasTenure, needsTenure bool
	// These record the requests that were made.
	readKey, readBegins, readInfo, marked, readInfoAgain bool
	// markers counts those that were sent. One that got no acknowledgement may be stored all the same.
	markers uint8
	// marker is the revision of a stored marker, and original that of a message with the ID that is yet to be read.
	marker, original uint64
}

// Verb is the kind of an [Action].
type Verb uint8

// Each verb but Done names the type of its [Result].
const (
	// Send makes an attempt. Its result is Stored, Refused, Lost or Unanswered.
	Send Verb = iota + 1
	// Wait pauses before another attempt. Its result is Waited.
	Wait
	// ReadKey reads the keys of the write's conditions, and evaluates those again. Its result is KeyRead.
	ReadKey
	// ReadRevision reads the message at Action.Revision. Its result is RevisionRead or Unanswered.
	ReadRevision
	// ReadInfo asks whether there was only one leader between Action.From and Action.To. Action.Revision is that of a
	// marker that was stored since, or 0. Its result is InfoRead or Unanswered.
	ReadInfo
	// StoreMarker sends a marker. Its result is Marked or Unanswered.
	StoreMarker
	// Done ends the write with Action.Outcome.
	Done
)

// Outcome is the end of a write.
type Outcome uint8

const (
	// OutcomeUnknown means that an attempt may be stored, now or later.
	OutcomeUnknown Outcome = iota
	// OutcomeStored means that one attempt is stored. Its first message is at Action.Revision.
	OutcomeStored
	// OutcomeAbsent means that no attempt is stored, and that none will be.
	OutcomeAbsent
)

// Action is the next step of a write.
type Action struct {
	Verb     Verb
	Revision uint64
	Outcome  Outcome
	From, To time.Duration
	// ForProof is true for a ReadKey whose result changes neither the next attempt nor the write's error.
	ForProof bool
	// NewID is true for an attempt that needs a new ID, since the earlier ones are settled.
	NewID bool
	// WithID is true for a marker that must carry the write's ID.
	WithID bool
}

// Step takes the result of the last action, or nil at first, and returns the next action. now is the time since the
// write began.
func (w *Write) Step(last Result, now time.Duration) Action {
	if last != nil {
		last.applyTo(w, now)
	}
	settled := !w.attempts.open || w.proof.absent || (w.proof.unmoved && !w.mayCancel(now))
	switch {
	case w.stored != 0:
		return Action{Verb: Done, Outcome: OutcomeStored, Revision: w.stored}
	case w.unanswered:
		return Action{Verb: Done, Outcome: OutcomeUnknown}
	case w.lost:
		return w.stepAfterLoss(now)
	case w.plan == planRecheck:
		return Action{Verb: ReadKey}
	case w.plan == planWait:
		return Action{Verb: Wait}
	case w.plan == planSend && !w.attempts.open:
		w.began, w.mayFollowItself = now, false
		return Action{Verb: Send}
	case w.plan == planSend && w.mayResend(now):
		return Action{Verb: Send}
	case !settled:
		return w.seekProof(now)
	case w.plan == planSend:
		w.attempts, w.proof, w.began, w.mayFollowItself = attempts{}, proof{}, now, false
		return Action{Verb: Send, NewID: true}
	}
	return Action{Verb: Done, Outcome: OutcomeAbsent}
}

// seekProof returns the request for the next proof that is worth trying.
func (w *Write) seekProof(now time.Duration) Action {
	p := &w.proof
	// After a duplicate of its own ID, one leader has accepted an attempt, so it does not help that there was no other.
	soleLeaderSuffices := !w.attempts.duplicate || w.HasClaims
	// A batch with a Match has one possible place. A marker would make the Match of every other writer fail.
	hasKnownPlace := w.Begins != 0 && w.Window > 0
	markerHelps := w.remembersID(now) || w.attempts.duplicate || p.hasTenure
	switch {
	case !p.readInfo && soleLeaderSuffices:
		return Action{Verb: ReadInfo, From: w.began, To: w.refused}
	case p.original != 0:
		return Action{Verb: ReadRevision, Revision: p.original}
	case !p.readKey && w.OwnKey:
		return Action{Verb: ReadKey, ForProof: true}
	case !p.readBegins && hasKnownPlace:
		return Action{Verb: ReadRevision, Revision: w.Begins}
	case !p.marked && markerHelps:
		return Action{Verb: StoreMarker, WithID: w.Window > 0 && !p.needsTenure}
	case !p.readInfoAgain && p.marker != 0 && p.hasTenure:
		return Action{Verb: ReadInfo, From: w.began, To: w.refused, Revision: p.marker}
	}
	return Action{Verb: Done, Outcome: OutcomeUnknown}
}

// remembersID reports whether a leader that has replied by now still knew the ID of any stored attempt.
//
// It would be simpler to use the ID only if the window outlasts the write's deadline. But a bucket's window is at most
// its max age, so a bucket of locks would never have proof 4, although a lost race takes milliseconds.
func (w *Write) remembersID(now time.Duration) bool { return now-w.began < w.Window }

// mayCancel reports whether proof 4 is yet to be tried.
func (w *Write) mayCancel(now time.Duration) bool { return w.remembersID(now) && !w.proof.marked }

// mayResend reports whether at most one of the open attempts and the next one can be stored.
//
// Once false, it must stay so while the write seeks a proof. The leader would acknowledge an attempt that follows a
// marker as a duplicate of that marker.
func (w *Write) mayResend(now time.Duration) bool {
	arrivesInWindow := now-w.began < w.Window/2 // the other half is for its way to the leader
	// Without the ID, only one message can meet a condition on its own key, provided that all have the same one.
	sameCondition := w.OwnKey && !w.attempts.mixed && w.attempts.supersededBy(w.expect)
	return arrivesInWindow || sameCondition
}

// attempts sums up the refused attempts of a write. The zero value means that none is or will be stored.
type attempts struct {
	// open is true if a refused attempt may be stored, now or later.
	open bool
	// duplicate is true if a leader has recognized the ID.
	duplicate bool
	// expected is the highest revision that an attempt expected, and creates is true if any expected no message.
	expected uint64
	creates  bool
	// clearAt is a later revision of the key, at which none was stored, or 0.
	clearAt uint64
	// mixed is true if attempts with different conditions may be stored.
	mixed bool
}

// supersededBy reports whether an attempt that expects a revision leaves no other condition to account for.
func (a attempts) supersededBy(expected uint64) bool {
	return expected == a.expected || (expected == a.clearAt && expected != 0)
}

// after returns the sum with one more refusal. remembersID is true if that leader knew the ID of any stored attempt.
//
// A key never returns to an earlier revision, so a refusal that names a later one holds on every later leader. But an
// earlier attempt may be what moved the key, and a key can become absent again.
func (a attempts) after(r Refused, remembersID bool) attempts {
	next := attempts{
		open:      true,
		duplicate: a.duplicate || r.Duplicate,
		expected:  max(r.Expected, a.expected),
		creates:   a.creates || r.Creates,
		mixed:     a.open && (a.mixed || !a.supersededBy(r.Expected)),
	}
	keyHasMoved := r.Named > next.expected
	mayBeOwnMove := a.open && !remembersID
	switch {
	case !keyHasMoved || mayBeOwnMove:
	case next.creates:
		next.clearAt = r.Named
	default:
		return attempts{}
	}
	return next
}
