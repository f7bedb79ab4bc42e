package models

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The two-leaders model has one call that writes under a condition on one key, which is its own or that of a fence. A
// deposed leader gets each of its messages too, and may refuse it from a stale log. The current leader's copy is
// delayed, and the writer takes the first reply. A rival writes the key meanwhile, and reads may be stale. A replica
// may be down, so that the stream's info proves nothing by itself.
//
// The reply to one attempt may be lost. The servers may then restart, and forget the IDs of overwritten messages.
//
// The writer takes exactly the steps that bucket.Write names. twoleadersclaim.go adds the calls that have a claim.
//
// Not modelled: a key whose messages are removed during the call, a copy that is delayed beyond the duplicate window,
// and a leader that forgets an ID although no reply was lost.

const (
	tlLog      = 10
	tlAttempts = 3
	tlRivals   = 2
	tlWindow   = time.Minute
)

type tlKind uint8

const (
	tlOther  tlKind = iota + 1 // another writer's message on the key
	tlDelete                   // its delete marker
	tlPurge                    // removes the key's messages, and leaves no marker
	tlOwn
	tlMarker
	tlElsewhere // another writer's message on another key
)

// tlEntry is a message of the log. The ith has revision i+1, and followed the key's revision after. id numbers the
// call's IDs from 1, and is 0 for none. claim does the same for its claims.
type tlEntry struct {
	kind             tlKind
	after, id, claim uint8
}

// tlCopy is an attempt on its way to the current leader. It is zero if there is none.
type tlCopy struct{ expect, id, claim uint8 }

type tlState struct {
	log             [tlLog]tlEntry
	n, old, others  uint8 // old is the length of the deposed leader's log
	forgotten       uint8 // the length of the log when the duplicate window passed
	deposed, hadTwo bool  // hadTwo: it existed at some time during the call
	wasDeposed      bool
	late, lostOne   bool  // the window has passed; the reply to a marker was lost
	lostReply       bool  // to an attempt
	restartedAt     uint8 // the length of the log at the restart
	// overwrittenAt is the length of the log when the other keys were written again. The current leader has never
	// known the claims up to unknownTo, which the deposed one still knows.
	overwrittenAt, unknownTo uint8

	claim            uint8 // or 0
	expect, sent, id uint8
	flying           [tlAttempts]tlCopy
	waiting          bool // for a reply to the last attempt
	atOld            bool // the deposed leader has a copy of it
	refused          bool // the deposed leader has refused an attempt
	write            bucket.Write
	next             bucket.Action // zero before the call
}

type tlAction struct {
	verb string
	n    uint8
}

type tlWorld struct {
	name string
	// creates: the call expects no value. fenced: its message goes to another key than the one that it checks.
	creates, fenced bool
	// A server that deduplicates has no tenure here, as for a process that has started after a replica was killed.
	deduplicates bool
	// claims: the leader deduplicates the call by a claim. tenured gives the leader a tenure all the same.
	claims, tenured bool
	// unconditional is for a fenced call whose fence nobody checks.
	unconditional bool
	// lacks lists the actions that can't happen, which keeps a world small.
	lacks []string
	forge tlForge
}

type tlForge struct {
	begin   func(*bucket.Write)
	refused func(*bucket.Refused)
	// unconfirmed takes each read for current, noID leaves the ID out of the marker, and noTenure ignores a tenure.
	unconfirmed, noID, noTenure bool
	// stopsClock hides from the writer that the duplicate window has passed.
	stopsClock bool
	// result replaces any result.
	result func(bucket.Result) bucket.Result
}

// Properties of the two-leaders model.
const (
	tlOnce      = "a call is stored at most once"
	tlNever     = "a call that fails is not stored, now or later"
	tlTrue      = "a call that succeeds is stored"
	tlDefinite  = "with one leader and no lost reply, a call has a definite outcome"
	tlRecovered = "a call that a deposed leader has refused succeeds"
	tlSettled   = "a call whose reply is lost succeeds, if it has no rival and its attempts suffice"
)

// revision returns the key's revision in the first n entries of the log.
func (w *tlWorld) revision(s *tlState, n uint8) (revision uint8) {
	for i, e := range s.log[:n] {
		switch {
		case e.kind == tlPurge:
			revision = 0
		case e.kind == tlOther, e.kind == tlDelete, e.kind == tlOwn && !w.fenced:
			revision = uint8(i) + 1
		}
	}
	return revision
}

func (s *tlState) stored() (count int) {
	for _, e := range s.log[:s.n] {
		if e.kind == tlOwn {
			count++
		}
	}
	return count
}

// original returns the revision of the message by which a leader with the first n entries recognizes an ID, or 0.
// In a world with claims, only the claim counts.
func (w *tlWorld) original(s *tlState, n, id, claim uint8) uint8 {
	if w.claims {
		return w.claimedAt(s, n, claim, s.unknownTo)
	}
	for i := s.forgotten; i < n && w.deduplicates; i++ {
		overwritten := s.log[i].kind == tlMarker || w.fenced || w.revision(s, s.restartedAt) != i+1
		if forgot := i < s.restartedAt && overwritten; s.log[i].id == id && id != 0 && !forgot {
			return i + 1
		}
	}
	return 0
}

func (w *tlWorld) store(s *tlState, kind tlKind, id, claim uint8) {
	s.log[s.n] = tlEntry{kind, w.revision(s, s.n), id, claim}
	s.n++
}

// step passes a result to the writer.
func (w *tlWorld) step(s *tlState, result bucket.Result) {
	var now time.Duration
	if s.late && !w.forge.stopsClock {
		now = tlWindow
	}
	if w.forge.result != nil {
		result = w.forge.result(result)
	}
	s.next = s.write.Step(result, now)
}

func (w *tlWorld) next(s tlState, a tlAction) (tlState, bool) {
	ok := false
	switch a.verb {
	case "put", "delete", "purge":
		kind := map[string]tlKind{"put": tlOther, "delete": tlDelete, "purge": tlPurge}[a.verb]
		mayWrite := s.others > 0 && !w.unconditional
		if ok = mayWrite && (kind == tlOther || w.creates) && (kind != tlPurge || s.sent == 0); ok {
			s.others--
			w.store(&s, kind, 0, 0)
		}
	case tlClaimKey, tlClaimElsewhere, tlOverwrite, tlDeposeAfterRestart, tlDeposedHasClaim, tlDeposedProposesClaim:
		ok = w.claims && w.nextWithClaims(&s, a.verb)
	case "depose":
		if ok = !s.wasDeposed; ok {
			s.deposed, s.wasDeposed, s.old = true, true, s.n
		}
	case "step down":
		ok, s.deposed, s.atOld = s.deposed, false, false
	case "the window passes":
		underWay := s.next.Verb == bucket.Send || s.flying != [tlAttempts]tlCopy{}
		ok = w.deduplicates && !s.late && s.sent > 0 && !underWay
		s.late, s.forgotten = true, s.n
	case "the reply is lost", "the attempt is lost":
		if ok = s.waiting && !s.lostReply; ok {
			if a.verb == "the attempt is lost" {
				s.flying[s.sent-1] = tlCopy{}
			}
			s.waiting, s.atOld, s.lostReply = false, false, true
			w.step(&s, bucket.Lost{Expected: uint64(s.expect)})
		}
	case "restart": // which drops the copies on their way
		ok = w.deduplicates && s.lostReply && s.restartedAt == 0 && !s.waiting
		s.restartedAt, s.flying = s.n, [tlAttempts]tlCopy{}
	case "arrive", "arrive while busy":
		if ok = s.flying[a.n].id != 0; ok {
			w.arrive(&s, a.n, a.verb != "arrive")
		}
	case "deposed refuses", "deposed is busy":
		named, busy := w.revision(&s, s.old), a.verb == "deposed is busy"
		proposes := named == s.expect && !busy // and then it never replies
		recognizes := w.original(&s, s.old, s.id, s.claim) != 0 || w.claimedAt(&s, s.old, s.claim, 0) != 0
		if ok = s.waiting && s.atOld && !proposes && !recognizes; ok {
			s.refused = true
			w.refuse(&s, named, busy)
		}
	default:
		ok = !s.waiting && w.act(&s, a.verb == "act with the other answer")
	}
	s.hadTwo = s.hadTwo || (s.deposed && s.sent > 0)
	return s, ok
}

// arrive has the current leader process a copy. It is busy if another message on the key awaits its commit.
func (w *tlWorld) arrive(s *tlState, attempt uint8, busy bool) {
	c, heard := s.flying[attempt], s.waiting && attempt == s.sent-1
	s.flying[attempt] = tlCopy{}
	now, at := w.revision(s, s.n), w.original(s, s.n, c.id, c.claim)
	if at == 0 && (busy || now != c.expect) {
		if heard {
			w.refuse(s, now, busy)
		}
		return
	}
	if at != 0 && w.claims {
		if heard {
			w.refuseClaim(s, at)
		}
		return
	}
	if at == 0 {
		w.store(s, tlOwn, c.id, c.claim)
		at = s.n
	}
	if heard {
		s.waiting = false
		w.step(s, bucket.Stored{Revision: uint64(at)})
	}
}

func (w *tlWorld) refuse(s *tlState, named uint8, busy bool) {
	r := bucket.Refused{Cause: bucket.Mismatch, Open: true, Expected: uint64(s.expect), Creates: s.expect == 0}
	switch {
	case !busy:
		r.Named = uint64(named)
	case w.fenced:
		r.Cause = bucket.Passing
	default:
		r.Cause = bucket.Busy
	}
	w.reply(s, r)
}

// reply passes the refusal of the last attempt to the writer.
func (w *tlWorld) reply(s *tlState, r bucket.Refused) {
	if w.forge.refused != nil {
		w.forge.refused(&r)
	}
	s.waiting, s.atOld = false, false
	w.step(s, r)
}

// act takes the writer's next action. other selects the second of two possible answers: that of the deposed leader, of
// a leader that misses a replica, or none.
func (w *tlWorld) act(s *tlState, other bool) bool {
	seen := s.n
	if other {
		seen = s.old
	}
	switch a := s.next; a.Verb {
	case 0:
		w.begin(s, seen)
		return !other || s.deposed
	case bucket.Send:
		if a.NewID {
			s.id++
		}
		s.flying[s.sent], s.waiting, s.atOld = tlCopy{s.expect, s.id, s.claim}, true, s.deposed
		s.sent++
	case bucket.Wait:
		renews := other && s.lostReply && s.claim == tlFirstClaim
		if renews {
			s.claim++
		}
		w.step(s, bucket.Waited{GivesUp: s.sent == w.attempts()})
		return !other || renews
	case bucket.ReadKey:
		w.step(s, w.readKey(s, seen, a.ForProof))
		return !other || s.deposed
	case bucket.ReadRevision:
		revision := uint8(a.Revision)
		found := revision <= seen && !(w.claims && w.isGone(s, seen, revision))
		own := found && s.log[revision-1].kind == tlOwn && s.log[revision-1].id == s.id
		w.step(s, bucket.RevisionRead{Own: own, Other: found && !own})
		return !other || s.deposed
	case bucket.ReadInfo:
		hasTenure := (!w.deduplicates || w.tenured) && !w.forge.noTenure
		shows := !other || (hasTenure && a.Revision != 0)
		w.step(s, bucket.InfoRead{SoleLeader: shows && !s.hadTwo, HasTenure: hasTenure})
		return true
	case bucket.StoreMarker:
		return w.mark(s, a.WithID, other)
	default:
		return false
	}
	return !other
}

// begin starts the call. Unless it creates, it expects what a leader with the first n entries has shown.
func (w *tlWorld) begin(s *tlState, n uint8) {
	s.id, s.write = 1, bucket.Write{OwnKey: !w.fenced, HasClaims: w.claims}
	if w.deduplicates {
		s.write.Window = tlWindow
	}
	s.write.After = uint64(n)
	if !w.fenced {
		s.write.Guarded = s.write.Window
	}
	if !w.creates {
		s.expect = w.revision(s, n)
	}
	if w.forge.begin != nil {
		w.forge.begin(&s.write)
	}
	w.step(s, nil)
}

// readKey evaluates the condition on the first n entries. As in natskv, a failure that a stale read can explain is
// confirmed.
func (w *tlWorld) readKey(s *tlState, n uint8, forProof bool) (r bucket.KeyRead) {
	revision := w.revision(s, n)
	if w.fenced {
		return bucket.KeyRead{Holds: revision <= s.expect}
	}
	exists := func() bool { return revision > 0 && s.log[revision-1].kind != tlDelete }
	if r.Current = (w.creates && exists()) || (!w.creates && revision < s.expect); r.Current && !w.forge.unconfirmed {
		revision = w.revision(s, s.n)
	}
	r.Revision, r.Expect = uint64(revision), uint64(revision)
	r.Holds = (w.creates && !exists()) || (!w.creates && revision == s.expect)
	if revision > 0 {
		last := s.log[revision-1]
		r.Own = last.kind == tlOwn && last.id == s.id
		r.Follows = !r.Own && last.after == s.expect
	}
	if r.Holds && !forProof {
		r.Adopted = bucket.Adopt(uint64(s.expect), r.Expect)
		s.expect = revision
	}
	return r
}

// mark has the current leader process a marker.
func (w *tlWorld) mark(s *tlState, withID, loseReply bool) bool {
	if loseReply && s.lostOne {
		return false
	}
	var id, claim uint8
	if withID && !w.forge.noID {
		id, claim = s.id, s.claim
	}
	r := bucket.Marked{Revision: uint64(w.original(s, s.n, id, claim))}
	if r.Duplicate = r.Revision != 0; !r.Duplicate {
		w.store(s, tlMarker, id, claim)
		r.Revision = uint64(s.n)
	}
	if loseReply {
		s.lostOne, r = true, bucket.Marked{Again: true}
	}
	w.step(s, r)
	return true
}

func (w *tlWorld) model() modelcheck.Model[tlState, tlAction] {
	ends := func(s tlState, outcome bucket.Outcome) bool {
		return s.next.Verb == bucket.Done && s.next.Outcome == outcome
	}
	first := tlState{log: [tlLog]tlEntry{{kind: tlOther}}, n: 1, others: tlRivals}
	if w.claims {
		first.claim = tlFirstClaim
	}
	return modelcheck.Model[tlState, tlAction]{
		Name: w.name, Init: []tlState{first}, Next: w.next,
		Actions: func(_ tlState, out []tlAction) []tlAction {
			for _, verb := range []string{
				"put", "delete", "purge", "depose", "step down", "the window passes", "deposed refuses",
				"deposed is busy", "act", "act with the other answer", "the reply is lost", "the attempt is lost",
				"restart",
			} {
				out = append(out, tlAction{verb: verb})
			}
			for n := range uint8(tlAttempts) {
				out = append(out, tlAction{"arrive", n}, tlAction{"arrive while busy", n})
			}
			if w.claims {
				out = append(out, tlClaimActions...)
			}
			return slices.DeleteFunc(out, func(a tlAction) bool { return slices.Contains(w.lacks, a.verb) })
		},
		Encode: encodeByHash[tlState],
		Properties: []modelcheck.Property[tlState]{
			modelcheck.Always(tlOnce, func(s tlState) bool { return s.stored() <= 1 }),
			modelcheck.Always(tlNever, func(s tlState) bool {
				return !ends(s, bucket.OutcomeAbsent) || s.stored() == 0
			}),
			modelcheck.Always(tlTrue, func(s tlState) bool {
				return !ends(s, bucket.OutcomeStored) || s.log[s.next.Revision-1].kind == tlOwn
			}),
			modelcheck.Always(tlDefinite, func(s tlState) bool {
				return !ends(s, bucket.OutcomeUnknown) || s.hadTwo || s.late || s.lostReply || w.lacksProof(&s)
			}),
			modelcheck.Always(tlSettled, func(s tlState) bool {
				isUpdate := w.deduplicates && !w.fenced && !w.creates
				undisturbed := s.others == tlRivals && !s.late && s.sent < w.attempts()
				return !isUpdate || !undisturbed || !ends(s, bucket.OutcomeUnknown)
			}),
			modelcheck.Sometimes(tlRecovered, func(s tlState) bool {
				return ends(s, bucket.OutcomeStored) && s.refused
			}),
		},
	}
}

var (
	tlUpdate = tlWorld{name: "write/two leaders, update", deduplicates: true}
	tlCreate = tlWorld{name: "write/two leaders, create", deduplicates: true, creates: true}
	tlFenced = tlWorld{name: "fence/two leaders", deduplicates: true, fenced: true}
)

func (w tlWorld) withoutIDs() tlWorld {
	w.name, w.deduplicates = w.name+", no deduplication", false
	return w
}

func twoLeadersModels() (all []modelcheck.Case) {
	for _, w := range []tlWorld{tlUpdate, tlCreate, tlFenced, tlUpdate.withoutIDs(), tlCreate.withoutIDs()} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	// Without IDs nothing shows that a fenced put is stored.
	fenced := tlFenced.withoutIDs()
	all = append(all, modelcheck.CaseOf(fenced.model(), modelcheck.Options{Ignore: []string{tlRecovered}}))
	return slices.Concat(all, claimedWriteModels(), soleLeaderModels())
}

func twoLeadersMutations() (all []modelcheck.Mutation) {
	add := func(w tlWorld, name, property string, f tlForge, ignore ...string) {
		w.forge = f
		o := modelcheck.Options{Ignore: append(ignore, tlRecovered)}
		all = append(all, modelcheck.MutationOf(w.name+": "+name, w.model(), o, property, 20))
	}
	trusts := tlForge{refused: func(r *bucket.Refused) { r.Open = false }}
	window := func(d time.Duration) tlForge { return tlForge{begin: func(w *bucket.Write) { w.Window = d }} }
	add(tlUpdate, "a refusal is trusted", tlNever, trusts)
	add(tlFenced, "a refusal is trusted", tlNever, trusts)
	add(tlFenced.withoutIDs(), "a refusal is trusted", tlOnce, trusts, tlNever)
	add(tlCreate, "a key can't become absent", tlNever, tlForge{refused: func(r *bucket.Refused) { r.Creates = false }})
	add(tlUpdate.withoutIDs(), "the server is taken to deduplicate", tlNever, window(tlWindow))
	add(tlFenced.withoutIDs(), "any attempt may be sent again", tlOnce, window(tlWindow), tlNever)
	add(tlUpdate, "a read is not confirmed", tlNever, tlForge{unconfirmed: true})
	add(tlFenced, "the marker has no ID", tlNever, tlForge{noID: true})
	add(tlFenced, "the duplicate window is ignored", tlOnce, tlForge{stopsClock: true}, tlNever)
	add(tlCreate, "the ID is not used for a short window", tlDefinite, window(0), tlTrue)
	add(tlCreate.withoutIDs(), "a leader's tenure proves nothing", tlDefinite, tlForge{noTenure: true})
	guarded := func(d time.Duration) tlForge { return tlForge{begin: func(w *bucket.Write) { w.Guarded = d }} }
	add(tlUpdate, "a lost reply ends the call", tlSettled, guarded(0))
	add(tlFenced, "a put is repeated after a lost reply", tlOnce, guarded(tlWindow))
	add(tlCreate, "any delete marker predates the call", tlOnce,
		tlForge{begin: func(w *bucket.Write) { w.After = tlLog }})
	return slices.Concat(all, claimedWriteMutations(), soleLeaderMutations())
}
