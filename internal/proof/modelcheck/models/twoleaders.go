package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The two-leaders model has one call that writes under a condition on one key, which is its own or that of a fence. A
// deposed leader gets each of its messages too, and may refuse it from a stale log. The current leader's copy is
// delayed without limit, and the writer takes the first reply. A rival writes the key meanwhile, and reads may be
// stale.
//
// The writer may take any step that package bucket allows, so the model does not depend on the order that natskv uses.
//
// Not modelled: a key whose messages are removed during the call, and a leader that has forgotten an ID.

const (
	tlLog      = 8
	tlAttempts = 3
)

type tlKind uint8

const (
	tlOther  tlKind = iota + 1 // another writer's message on the key
	tlDelete                   // its delete marker
	tlPurge                    // removes the key's messages, and leaves no marker
	tlOwn
	tlCancel
)

// tlEntry is a message of the log. The ith has revision i+1, and followed the key's revision after.
type tlEntry struct {
	kind  tlKind
	after uint8
}

type tlAnswer uint8

const (
	tlUnanswered tlAnswer = iota
	tlSuccess
	tlNotStored
)

type tlState struct {
	log             [tlLog]tlEntry
	n, old, others  uint8 // old is the length of the deposed leader's log
	deposed, hadTwo bool  // hadTwo: it existed at some time during the call
	wasDeposed      bool

	expect   uint8
	sent     uint8
	flying   [tlAttempts]uint8 // the expected revision plus one of each copy for the current leader
	waiting  bool              // for a reply to the last attempt
	atOld    bool              // the deposed leader has a copy of it
	attempts bucket.Attempts
	evidence bucket.Evidence
	answer   tlAnswer
}

type tlAction struct {
	verb string
	n    uint8
}

type tlWorld struct {
	name string
	// creates: the call expects no value. fenced: its message goes to another key than the one that it checks.
	creates, fenced bool
	deduplicates    bool
	forge           tlForge
}

type tlForge struct {
	refused  func(*bucket.Refused)
	resend   func(*bucket.Resend)
	evidence func(*bucket.Evidence)
	// trusts takes each refusal for proof, and noID leaves the ID out of the marker.
	trusts, noID bool
}

// Properties of the two-leaders model.
const (
	tlOnce      = "a call is stored at most once"
	tlNever     = "a call that fails is not stored, now or later"
	tlTrue      = "a call that succeeds is stored"
	tlRecovered = "a call that a deposed leader has refused succeeds"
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

func (s *tlState) count(kind tlKind, n uint8) (count int) {
	for _, e := range s.log[:n] {
		if e.kind == kind {
			count++
		}
	}
	return count
}

func (w *tlWorld) store(s *tlState, kind tlKind) {
	s.log[s.n] = tlEntry{kind, w.revision(s, s.n)}
	s.n++
}

func (w *tlWorld) next(s tlState, a tlAction) (tlState, bool) {
	ok := false
	switch a.verb {
	case "put", "delete", "purge":
		kind := map[string]tlKind{"put": tlOther, "delete": tlDelete, "purge": tlPurge}[a.verb]
		if ok = s.others > 0 && (kind == tlOther || w.creates) && (kind != tlPurge || s.sent == 0); ok {
			s.others--
			w.store(&s, kind)
		}
	case "depose":
		if ok = !s.wasDeposed; ok {
			s.deposed, s.wasDeposed, s.old = true, true, s.n
		}
	case "step down":
		ok, s.deposed, s.atOld = s.deposed, false, false
	case "arrive", "arrive while busy":
		if ok = s.flying[a.n] != 0; ok {
			w.arrive(&s, a.n, a.verb != "arrive")
		}
	case "deposed refuses", "deposed is busy":
		named := w.revision(&s, s.old)
		if a.verb == "deposed is busy" {
			named = 0
		} else if named == s.expect {
			break // it proposes the message, and never replies
		}
		if ok = s.waiting && s.atOld && (!w.deduplicates || s.count(tlOwn, s.old) == 0); ok {
			w.refuse(&s, named)
		}
	default:
		ok = s.answer == tlUnanswered && !s.waiting && w.act(&s, a)
	}
	s.hadTwo = s.hadTwo || s.deposed && s.sent > 0
	return s, ok
}

// arrive has the current leader process a copy. It is busy if another message on the key awaits its commit.
func (w *tlWorld) arrive(s *tlState, attempt uint8, busy bool) {
	expect, heard := s.flying[attempt]-1, s.waiting && attempt == s.sent-1
	s.flying[attempt] = 0
	now := w.revision(s, s.n)
	switch known := w.deduplicates && s.count(tlOwn, s.n)+s.count(tlCancel, s.n) > 0; {
	case !known && (busy || now != expect):
		if busy {
			now = 0
		}
		if heard {
			w.refuse(s, now)
		}
		return
	case !known:
		w.store(s, tlOwn)
	}
	if heard {
		s.waiting, s.answer = false, tlSuccess
	}
}

func (w *tlWorld) refuse(s *tlState, named uint8) {
	r := bucket.Refused{
		Expected: uint64(s.expect), Creates: s.expect == 0, Named: uint64(named), Deduplicates: w.deduplicates,
	}
	if w.forge.refused != nil {
		w.forge.refused(&r)
	}
	s.waiting, s.atOld, s.attempts, s.evidence = false, false, s.attempts.After(r), bucket.Evidence{}
	if w.forge.trusts {
		s.attempts = bucket.Attempts{}
	}
}

// act takes a step of the writer.
func (w *tlWorld) act(s *tlState, a tlAction) bool {
	switch {
	case a.verb == "send":
		return w.send(s, a.n)
	case s.sent == 0:
		return false
	case a.verb == "ask for the leader":
		s.evidence.SoleLeader = !s.hadTwo
	case a.verb == "read", a.verb == "read from the deposed":
		n := s.n
		if a.verb != "read" {
			n = s.old
		}
		w.read(s, n, a.verb == "read")
		return !w.fenced && (a.verb == "read" || s.deposed)
	case a.verb == "cancel" && w.deduplicates && !s.evidence.Cancelled:
		s.evidence.Own = s.count(tlOwn, s.n) > 0
		if s.evidence.Cancelled = !s.evidence.Own; s.evidence.Cancelled && !w.forge.noID {
			w.store(s, tlCancel)
		}
	case a.verb == "return":
		e := s.evidence
		if w.forge.evidence != nil {
			w.forge.evidence(&e)
		}
		answers := map[bucket.Fate]tlAnswer{bucket.FateStored: tlSuccess, bucket.FateAbsent: tlNotStored}
		s.answer = answers[s.attempts.Fate(e)]
	default:
		return false
	}
	return true
}

func (w *tlWorld) read(s *tlState, n uint8, current bool) {
	revision := w.revision(s, n)
	s.evidence.Current, s.evidence.Revision = current, uint64(revision)
	if revision > 0 {
		last := s.log[revision-1]
		s.evidence.Own = s.evidence.Own || last.kind == tlOwn
		s.evidence.Rival = last.after == s.expect && (s.expect != 0 || current)
	}
}

// send sends an attempt. The first one expects what a read has shown, and a create may go on to expect a delete marker.
func (w *tlWorld) send(s *tlState, fromDeposed uint8) bool {
	n := s.n
	if fromDeposed == 1 {
		n = s.old
	}
	switch seen := w.revision(s, n); {
	case s.sent == tlAttempts, s.evidence.Cancelled, fromDeposed == 1 && !s.deposed:
		return false
	case w.creates && s.sent > 0 && seen > 0 && s.log[seen-1].kind == tlDelete, !w.creates && s.sent == 0:
		s.expect = seen
	}
	r := bucket.Resend{Deduplicates: w.deduplicates, OnOwnKey: !w.fenced, Expected: uint64(s.expect)}
	if w.forge.resend != nil {
		w.forge.resend(&r)
	}
	if !s.attempts.MayResend(r) {
		if s.attempts.Fate(s.evidence) != bucket.FateAbsent {
			return false
		}
		s.attempts = bucket.Attempts{}
	}
	s.flying[s.sent], s.waiting, s.atOld = s.expect+1, true, s.deposed
	s.sent++
	return true
}

func (w *tlWorld) model() modelcheck.Model[tlState, tlAction] {
	stored := func(s tlState) int { return s.count(tlOwn, s.n) }
	return modelcheck.Model[tlState, tlAction]{
		Name: w.name, Init: []tlState{{log: [tlLog]tlEntry{{kind: tlOther}}, n: 1, others: 3}}, Next: w.next,
		Actions: func(_ tlState, out []tlAction) []tlAction {
			for _, verb := range []string{
				"put", "delete", "purge", "depose", "step down", "deposed refuses", "deposed is busy",
				"send", "ask for the leader", "read", "read from the deposed", "cancel", "return",
			} {
				out = append(out, tlAction{verb: verb})
			}
			for n := range uint8(tlAttempts) {
				out = append(out, tlAction{"arrive", n}, tlAction{"arrive while busy", n})
			}
			return append(out, tlAction{"send", 1})
		},
		Encode: func(s tlState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[tlState]{
			modelcheck.Always(tlOnce, func(s tlState) bool { return stored(s) <= 1 }),
			modelcheck.Always(tlNever, func(s tlState) bool { return s.answer != tlNotStored || stored(s) == 0 }),
			modelcheck.Always(tlTrue, func(s tlState) bool { return s.answer != tlSuccess || stored(s) > 0 }),
			modelcheck.Sometimes(tlRecovered, func(s tlState) bool {
				return s.answer == tlSuccess && s.hadTwo && s.attempts.Open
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
	return append(all, modelcheck.CaseOf(slModel(slForge{}), modelcheck.Options{}))
}

func twoLeadersMutations() (all []modelcheck.Mutation) {
	type (
		refused  = bucket.Refused
		resend   = bucket.Resend
		evidence = bucket.Evidence
	)
	add := func(w tlWorld, name, property string, f tlForge, ignore ...string) {
		w.forge = f
		o := modelcheck.Options{Ignore: append(ignore, tlRecovered)}
		all = append(all, modelcheck.MutationOf(w.name+": "+name, w.model(), o, property, 12))
	}
	add(tlUpdate, "a refusal is trusted", tlNever, tlForge{trusts: true})
	add(tlFenced, "a refusal is trusted", tlNever, tlForge{trusts: true})
	add(tlFenced.withoutIDs(), "a refusal is trusted", tlOnce, tlForge{trusts: true}, tlNever)
	add(tlCreate, "a key can't become absent", tlNever, tlForge{refused: func(r *refused) { r.Creates = false }})
	add(tlUpdate.withoutIDs(), "its own message is taken for a rival's", tlNever,
		tlForge{refused: func(r *refused) { r.Deduplicates = true }})
	add(tlCreate.withoutIDs(), "any attempt may be sent again", tlOnce,
		tlForge{resend: func(r *resend) { r.Deduplicates = true }}, tlNever)
	add(tlUpdate, "a read is not confirmed", tlNever,
		tlForge{evidence: func(e *evidence) { e.Current = e.Revision != 0 }})
	add(tlFenced, "the marker has no ID", tlNever, tlForge{noID: true})
	return append(all, soleLeaderMutations()...)
}
