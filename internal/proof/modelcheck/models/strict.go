package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The strict model has one strict node, one revocation, and a wait for it. Any step of the node may be late, as when it is cut off
// or paused. Its watch never reports that. Time passes in intervals of the heartbeat, which are seconds.

const (
	strictServes   = "after a wait, a strictly ready node serves the change"
	strictBounded  = "a lost roster suspends that for at most three intervals"
	strictRecovers = "the node can always become ready"

	strictHorizon = 4 // longer times count as this one
)

// strictStep is how far the node's attempt has got.
type strictStep int

const (
	strictIdle strictStep = iota
	strictStored
	strictHasHead
)

type strictState struct {
	// The bucket's head is 1 after the revocation. read is the head that the node has read.
	head, settled, read uint64
	unconfirmed, waited bool

	step             strictStep
	listed, unbroken bool
	// These are the times since the last heartbeat, the last one that gave a lease, and the loss of the roster.
	age, leaseAge, lostAge int
	lost                   bool
}

type strictAction string

// strictForge falsifies the inputs of the decisions. Its zero value changes nothing.
type strictForge struct {
	beat func(*settle.Beat)
	// These are added to the interval of the node's lease, and to the age that a remover sees.
	every, age time.Duration
}

func (f strictForge) ready(s strictState) bool {
	return s.leaseAge >= 0 && settle.Leased(time.Unix(0, 0).Add(settle.Lease(time.Second+f.every)), time.Unix(int64(s.leaseAge), 0))
}

func (f strictForge) givesLease(s strictState) bool {
	b := settle.Beat{Unbroken: s.unbroken, Node: settle.Node{Settled: s.settled, Watching: true, Unconfirmed: s.unconfirmed}}
	if s.step == strictHasHead {
		b.Head = &settle.Head{Revision: s.read}
	}
	if f.beat != nil {
		f.beat(&b)
	}
	return s.step != strictIdle && settle.GivesLease(b)
}

func (s strictState) serves() bool { return s.settled == 1 && !s.unconfirmed }

func (f strictForge) next(s strictState, a strictAction) (strictState, bool) {
	was, age := s, time.Duration(s.age)*time.Second+f.age
	switch a {
	case "an interval passes":
		s.age, s.lostAge = min(s.age+1, strictHorizon), min(s.lostAge+1, strictHorizon)
		if s.leaseAge >= 0 {
			s.leaseAge = min(s.leaseAge+1, strictHorizon)
		}
	case "revoke":
		s.head = 1
	case "apply":
		s.settled, s.unconfirmed = s.head, false
	case "miss an evicted update":
		s.settled, s.unconfirmed = s.head, s.unconfirmed || s.settled < s.head
	case "wait":
		s.waited = s.waited || s.head == 1 && (!s.listed || s.serves())
	case "heartbeat":
		s.step, s.unbroken, s.listed, s.age = strictStored, s.unbroken && s.listed, true, 0
	case "read the head":
		if s.step == strictStored {
			s.step, s.read = strictHasHead, s.head
		}
	case "take the lease":
		if f.givesLease(s) {
			s.step, s.unbroken, s.leaseAge = strictIdle, true, s.age
		}
	case "sweep":
		s.listed = s.listed && !settle.EntryExpired(settle.Silence{ForgetAfter: 1, Every: time.Second, Age: age, Reachable: time.Hour})
	case "forget it or take its name":
		s.listed = s.listed && settle.Protected(time.Second, age) > 0
	case "restart on an old store":
		s = strictState{head: s.head, waited: s.waited, leaseAge: -1}
	case "lose the roster":
		s.listed, s.lost, s.lostAge = false, true, 0
	}
	return s, s != was
}

func (f strictForge) model() modelcheck.Model[strictState, strictAction] {
	kept := func(s strictState) bool { return !s.waited || !f.ready(s) || s.serves() }
	return modelcheck.Model[strictState, strictAction]{
		Name: "strict",
		Init: []strictState{{leaseAge: -1}},
		Actions: func(_ strictState, out []strictAction) []strictAction {
			return append(out, "an interval passes", "revoke", "apply", "miss an evicted update", "wait", "heartbeat", "read the head",
				"take the lease", "sweep", "forget it or take its name", "restart on an old store", "lose the roster")
		},
		Next:   f.next,
		Encode: func(s strictState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[strictState]{
			modelcheck.Always(strictServes, func(s strictState) bool { return s.lost || kept(s) }),
			modelcheck.Always(strictBounded, func(s strictState) bool { return !s.lost || s.lostAge < 3 || kept(s) }),
			modelcheck.Reachable(strictRecovers, f.ready),
		},
	}
}

func strictCase() modelcheck.Case {
	return modelcheck.CaseOf(strictForge{}.model(), modelcheck.Options{})
}

func strictMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, f strictForge) {
		all = append(all, modelcheck.MutationOf("strict/"+name, f.model(), modelcheck.Options{}, property, 12))
	}
	add("a new entry gives a lease at once", strictServes, strictForge{beat: func(b *settle.Beat) { b.Unbroken = true }})
	add("the head is from before the entry", strictServes, strictForge{beat: func(b *settle.Beat) { b.Head = &settle.Head{} }})
	add("unconfirmed rows are ignored", strictServes, strictForge{beat: func(b *settle.Beat) { b.Node.Unconfirmed = false }})
	add("an entry is removed early", strictServes, strictForge{age: 2 * time.Second})
	add("the lease is longer", strictBounded, strictForge{every: time.Second / 4})
	add("the head is never read", strictRecovers, strictForge{beat: func(b *settle.Beat) { b.Head = nil }})
	return all
}
