package models

import (
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// This file extends the two-leaders model to a call whose Nats-Msg-Id is a claim. A rival may store the same claim, on
// any key and before the call too. A message that is overwritten can no longer be read.
//
// The call's own ID is in another header, which only a read sees. Its marker carries the claim. The claim stays when
// the ID changes, and may be renewed after a lost reply.
//
// A claim may be much older than the call. So the new leader may be a server that has restarted since, and lacks the
// claim of an overwritten message. It then stores an attempt that the deposed leader acknowledges as a duplicate.

const tlFirstClaim = 1

const (
	tlClaimKey             = "a rival stores the claim on the key"
	tlClaimElsewhere       = "a rival stores the claim on another key"
	tlOverwrite            = "the other keys are overwritten"
	tlDeposeAfterRestart   = "a server that has restarted is elected"
	tlDeposedHasClaim      = "deposed names the claim's message"
	tlDeposedProposesClaim = "deposed has the claim in flight"
)

var tlClaimActions = []tlAction{
	{verb: tlClaimKey}, {verb: tlClaimElsewhere}, {verb: tlOverwrite}, {verb: tlDeposeAfterRestart},
	{verb: tlDeposedHasClaim}, {verb: tlDeposedProposesClaim},
}

// isGone reports whether the message at a revision is overwritten within the first n entries.
func (w *tlWorld) isGone(s *tlState, n, revision uint8) bool {
	kind := s.log[revision-1].kind
	if isOnKey := kind == tlOther || (kind == tlOwn && !w.fenced); isOnKey {
		return w.revision(s, n) != revision
	}
	return revision <= s.overwrittenAt
}

// claimedAt returns the revision of the message by which a leader with the first n entries recognizes a claim, or 0.
// That leader has never known the claims up to the revision unknownTo.
func (w *tlWorld) claimedAt(s *tlState, n, claim, unknownTo uint8) uint8 {
	for i := max(s.forgotten, unknownTo); i < n && claim != 0; i++ {
		if s.log[i].claim != claim {
			continue
		}
		if isForgotten := i < s.restartedAt && w.isGone(s, s.restartedAt, i+1); !isForgotten {
			return i + 1
		}
	}
	return 0
}

func (w *tlWorld) nextWithClaims(s *tlState, verb string) bool {
	at := w.original(s, s.n, 0, s.claim)
	mayClaim := s.others > 0 && at == 0
	deposedMayReply := s.waiting && s.atOld
	switch verb {
	case tlClaimKey:
		if !mayClaim || w.fenced {
			return false
		}
		s.others--
		w.store(s, tlOther, 0, s.claim)
	case tlClaimElsewhere:
		if !mayClaim {
			return false
		}
		s.others--
		w.store(s, tlElsewhere, 0, s.claim)
	case tlOverwrite:
		if at == 0 || s.overwrittenAt != 0 || w.isGone(s, s.n, at) {
			return false
		}
		s.overwrittenAt = s.n
		return w.isGone(s, s.n, at)
	case tlDeposeAfterRestart:
		if s.wasDeposed || s.sent > 0 || at == 0 || !w.isGone(s, s.n, at) {
			return false
		}
		s.deposed, s.wasDeposed, s.old, s.unknownTo = true, true, s.n, at
	case tlDeposedHasClaim:
		if at = w.claimedAt(s, s.old, s.claim, 0); at == 0 || !deposedMayReply {
			return false
		}
		s.refused = true
		w.refuseClaim(s, at)
	case tlDeposedProposesClaim: // for a rival or an earlier attempt, which it will never commit
		if !deposedMayReply {
			return false
		}
		s.refused = true
		w.refuseClaim(s, 0)
	}
	return true
}

// refuseClaim answers the last attempt with the revision of the message that has its claim, or 0 if that is in flight.
func (w *tlWorld) refuseClaim(s *tlState, at uint8) {
	r := bucket.Refused{
		Cause: bucket.Lasting, Open: true, Expected: uint64(s.expect), Creates: s.expect == 0,
		Duplicate: true, ClaimedAt: uint64(at),
	}
	if at == 0 {
		r.Cause = bucket.Passing
	}
	w.reply(s, r)
}

// lacksProof reports whether a call may be left without any proof while a replica is down: the message that has its
// claim is gone, no marker can have that claim, and the leader has no tenure.
func (w *tlWorld) lacksProof(s *tlState) bool {
	if !w.claims || w.tenured {
		return false
	}
	at := w.original(s, s.n, 0, s.claim)
	return at != 0 && w.isGone(s, s.n, at)
}

var (
	tlClaimedUpdate = tlWorld{name: "write/two leaders, update with a claim", deduplicates: true, claims: true}
	tlClaimedCreate = tlWorld{
		name: "write/two leaders, create with a claim", deduplicates: true, claims: true, creates: true,
	}
	tlClaimedPut = tlWorld{
		name: "write/two leaders, put with a claim", deduplicates: true, claims: true,
		fenced: true, unconditional: true,
	}
)

func (w tlWorld) withTenure() tlWorld {
	w.name, w.tenured = w.name+" and a tenure", true
	return w
}

// withFewFaults and withOneLeader divide the faults of a world that is too large with all of them.
func (w tlWorld) withFewFaults() tlWorld {
	w.name += ", few faults"
	w.lacks = []string{"the reply is lost", "the attempt is lost", "the window passes", "step down", "purge"}
	return w
}

func (w tlWorld) withOneLeader() tlWorld {
	w.name, w.lacks = w.name+", one leader", []string{"depose", tlDeposeAfterRestart}
	return w
}

// attempts returns how often a call is sent at most. A third attempt with a claim and its own key takes too long.
func (w *tlWorld) attempts() uint8 {
	if w.claims && !w.fenced {
		return tlAttempts - 1
	}
	return tlAttempts
}

func claimedWriteModels() (all []modelcheck.Case) {
	for _, w := range []tlWorld{tlClaimedPut, tlClaimedPut.withTenure()} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	for _, w := range []tlWorld{tlClaimedUpdate, tlClaimedCreate} {
		deposed, lossy := w.withTenure().withFewFaults(), w.withOneLeader()
		all = append(all,
			modelcheck.CaseOf(deposed.model(), modelcheck.Options{}),
			modelcheck.CaseOf(lossy.model(), modelcheck.Options{Ignore: []string{tlRecovered}}))
	}
	return append(all, modelcheck.DeepCaseOf(tlClaimedUpdate.model(), modelcheck.Options{}))
}

// tlReplace returns a forge that replaces each result of one type.
func tlReplace[R bucket.Result](replace func(R) bucket.Result) tlForge {
	return tlForge{result: func(result bucket.Result) bucket.Result {
		if r, ok := result.(R); ok {
			return replace(r)
		}
		return result
	}}
}

func claimedWriteMutations() (all []modelcheck.Mutation) {
	add := func(w tlWorld, name, property string, f tlForge, ignore ...string) {
		w.forge = f
		o := modelcheck.Options{Ignore: append(ignore, tlRecovered)}
		all = append(all, modelcheck.MutationOf(w.name+": "+name, w.model(), o, property, 20))
	}
	add(tlClaimedCreate, "a duplicate acknowledgement counts as stored", tlTrue,
		tlReplace(func(r bucket.Refused) bucket.Result {
			if r.ClaimedAt != 0 {
				return bucket.Stored{Revision: r.ClaimedAt}
			}
			return r
		}))
	add(tlClaimedPut, "a marker's duplicate counts as stored", tlTrue,
		tlForge{begin: func(w *bucket.Write) { w.HasClaims = false }})
	add(tlClaimedPut, "a duplicate acknowledgement is trusted", tlNever,
		tlForge{refused: func(r *bucket.Refused) { r.Open = r.ClaimedAt == 0 }})
	add(tlClaimedPut, "a claim in flight is trusted", tlNever, tlForge{refused: func(r *bucket.Refused) {
		if r.Duplicate && r.ClaimedAt == 0 {
			r.Cause, r.Open = bucket.Lasting, false
		}
	}})
	add(tlClaimedPut, "a message that is gone was a rival's", tlNever,
		tlReplace(func(r bucket.RevisionRead) bucket.Result { return bucket.RevisionRead{Own: r.Own, Other: !r.Own} }))
	add(tlClaimedPut, "the call's own ID is left out", tlNever,
		tlReplace(func(r bucket.RevisionRead) bucket.Result { return bucket.RevisionRead{Other: r.Own || r.Other} }))
	add(tlClaimedPut, "the marker lacks the claim", tlNever, tlForge{noID: true})
	add(tlClaimedPut.withTenure(), "a leader's tenure proves nothing", tlDefinite, tlForge{noTenure: true})
	add(tlClaimedPut, "a put is repeated with a renewed claim", tlOnce,
		tlForge{begin: func(w *bucket.Write) { w.Guarded = tlWindow }})
	return all
}
