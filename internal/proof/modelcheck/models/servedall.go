package models

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The model of a wait for everything has a bucket with two keys and a history of 1, and one node. The caller reads the head,
// and the node answers about it at any later time. The bucket may be re-created or rewound before the wait. A write's time
// also identifies it.

const (
	allShown    = "yes means that the node serves each write up to the head, or a later value of its key"
	allRejected = "a node that rejects a key shows everything up to the head"
	allEnds     = "a wait can always end, unless the node has stopped"
	allWrites   = 4
)

type allMessage struct {
	revision, time uint8
	bad            bool
}

type allState struct {
	clock, log, last uint8
	keys, backup     [2]allMessage // backup is from before the last write
	changed          bool          // the bucket was re-created or rewound

	// The node, which follows the first log.
	cursor, settled uint8
	newest          allMessage
	rows            [2]allMessage
	watching        bool
	stale           bool // it has followed a log that is gone

	// The wait.
	asked  bool
	head   settle.Head
	atHead [2]allMessage
	result protocol.Serving
	shown  bool // at the time of the result
}

func (s allState) encode(out []byte) []byte { return fmt.Append(out, s) }

type allWorld struct {
	node func(*allState, *settle.Head, *settle.Node)
}

func (w allWorld) next(was allState, step string) (allState, bool) {
	s := was
	switch {
	case s.result != protocol.ServingUnknown:
	case step == "put a" || step == "put b" || step == "bad a":
		if s.clock < allWrites {
			s.clock, s.last, s.backup = s.clock+1, s.last+1, s.keys
			s.keys[step[4]-'a'] = allMessage{s.last, s.clock, step == "bad a"}
		}
	case step == "re-create" && !s.asked && !s.changed: // the watch does not notice at once
		s.clock++
		s.log, s.last, s.keys, s.changed, s.stale = s.clock, 0, [2]allMessage{}, true, true
	case step == "rewind" && !s.asked && !s.changed && s.last > 0:
		s.rewind()
	case step == "open" && !s.stale:
		s.watching = true
	case step == "follow" && s.watching && !s.stale:
		s.follow()
	case step == "read the head" && !s.asked:
		s.readHead()
	case step == "answer" && s.asked:
		w.answer(&s)
	}
	return s, s != was
}

// rewind loses the last message. The server restarts for that, which ends the watch.
func (s *allState) rewind() {
	s.keys, s.last, s.changed, s.watching = s.backup, s.last-1, true, false
	s.stale = s.cursor > 0
}

// follow applies the next message that the log still has. The node settles when none is left.
func (s *allState) follow() {
	next := -1
	for i, m := range s.keys {
		if m.revision > s.cursor && (next < 0 || m.revision < s.keys[next].revision) {
			next = i
		}
	}
	if next < 0 {
		s.cursor, s.settled = s.last, s.last
		return
	}
	s.rows[next], s.newest, s.cursor = s.keys[next], s.keys[next], s.keys[next].revision
}

func (s *allState) readHead() {
	s.asked, s.atHead = true, s.keys
	s.head = settle.Head{Log: int64(s.log) + 1, Revision: uint64(s.last)}
	for _, m := range s.keys {
		if m.revision == s.last && s.last > 0 {
			s.head.UnixNano = int64(m.time) + 1
		}
	}
}

// shows reports whether the node has each key's write at the head, or a later one that the bucket has not lost.
func (s *allState) shows() bool {
	for i, want := range s.atHead {
		have := s.rows[i]
		if have != want && (s.stale || have.time < want.time) {
			return false
		}
	}
	return true
}

func (w allWorld) answer(s *allState) {
	head := s.head
	n := settle.Node{Log: 1, Settled: uint64(s.settled), Watching: s.watching, Rejects: s.rows[0].bad}
	if s.newest.revision != 0 {
		n.Newest = protocol.Moment{Revision: uint64(s.newest.revision), UnixNano: int64(s.newest.time) + 1}
	}
	if w.node != nil {
		w.node(s, &head, &n)
	}
	if result := settle.Serves(head, n); result != protocol.ServingBehind {
		s.result, s.shown = result, s.shows()
	}
}

func (w allWorld) model() modelcheck.Model[allState, string] {
	return modelcheck.Model[allState, string]{
		Name: "served/everything", Init: []allState{{watching: true}}, Next: w.next, Encode: allState.encode,
		Actions: func(_ allState, out []string) []string {
			return append(out, "put a", "put b", "bad a", "re-create", "rewind", "open", "follow", "read the head", "answer")
		},
		Properties: []modelcheck.Property[allState]{
			modelcheck.Always(allShown, func(s allState) bool { return s.result != protocol.ServingYes || s.shown && !s.rows[0].bad }),
			modelcheck.Always(allRejected, func(s allState) bool { return s.result != protocol.ServingRejected || s.shown }),
			modelcheck.Sometimes(servedYes, func(s allState) bool { return s.result == protocol.ServingYes }),
			modelcheck.Reachable(allEnds, func(s allState) bool { return s.result != protocol.ServingUnknown || s.stale }),
		},
	}
}

// The contact model has a leader with two replicas, which can each be cut off from it. Once both are, they elect another
// leader and acknowledge a write. The caller asks the first leader. A replica's answer arrives within the same tick.

const (
	contactCovers = "a confirmed head covers each write that was acknowledged before the call"
	contactTicks  = 4
)

type contactState struct {
	now, began uint8 // began is 0 before the call
	heard      [2]uint8
	cut        [2]bool
	replaced   bool
	missed     bool // the other leader had acknowledged a write when the call began
}

func (s contactState) next(step string) (contactState, bool) {
	was := s
	switch step {
	case "tick":
		s.now = min(s.now+1, contactTicks)
	case "cut 0", "cut 1":
		s.cut[step[4]-'0'] = true
	case "hear 0", "hear 1":
		if i := step[5] - '0'; !s.cut[i] {
			s.heard[i] = s.now
		}
	case "elect":
		s.replaced = s.cut[0] && s.cut[1]
	case "call":
		if s.began == 0 {
			s.began, s.missed = s.now, s.replaced
		}
	}
	return s, s != was
}

// contactModel has the caller take a contact for new if it is up to lease older than the call.
func contactModel(lease time.Duration) modelcheck.Model[contactState, string] {
	confirmed := func(s contactState) bool {
		silences := []time.Duration{time.Duration(s.now - s.heard[0]), time.Duration(s.now - s.heard[1])}
		return s.began != 0 && settle.Followed(time.Duration(s.now-s.began)+lease, silences)
	}
	return modelcheck.Model[contactState, string]{
		Name: "served/contact", Init: []contactState{{now: 1}}, Next: contactState.next,
		Encode: func(s contactState, out []byte) []byte { return fmt.Append(out, s) },
		Actions: func(_ contactState, out []string) []string {
			return append(out, "tick", "cut 0", "cut 1", "hear 0", "hear 1", "elect", "call")
		},
		Properties: []modelcheck.Property[contactState]{
			modelcheck.Always(contactCovers, func(s contactState) bool { return !confirmed(s) || !s.missed }),
			modelcheck.Sometimes("a head is confirmed with one replica cut off", func(s contactState) bool { return confirmed(s) && s.cut[0] }),
		},
	}
}

// The gap model has a log with a history of 1 for a user's key and a reserved key, and a node that receives some messages.

const (
	gapOwn    = "a fold's own message is never superseded"
	gapUser   = "an overwritten write is superseded if a node received it, or no message of a fold follows it"
	gapWrites = 5
)

type gapState struct {
	own, received [gapWrites]bool
	length        int
}

func (s gapState) next(step string) (gapState, bool) {
	switch {
	case step == "receive" && s.length > 0 && !s.received[s.length-1]:
		s.received[s.length-1] = true
	case step != "receive" && s.length < gapWrites:
		s.own[s.length] = step == "own"
		s.length++
	default:
		return s, false
	}
	return s, true
}

// holds reports whether ok is true of each message that was overwritten.
func (s gapState) holds(forge func(*settle.Receipt, *bool), ok func(own, knowable, superseded bool) bool) bool {
	for i := range s.length {
		overwritten, ownFollows := false, false
		for _, own := range s.own[i+1 : s.length] {
			overwritten, ownFollows = overwritten || own == s.own[i], ownFollows || own
		}
		seen := settle.NotReceived
		if s.received[i] && s.own[i] {
			seen = settle.Bookkeeping
		} else if s.received[i] {
			seen = settle.UserWrite
		}
		knowable := s.received[i] || !ownFollows
		forge(&seen, &ownFollows)
		if overwritten && !ok(s.own[i], knowable, settle.Superseded(seen, ownFollows)) {
			return false
		}
	}
	return true
}

func gapModel(forge func(seen *settle.Receipt, ownFollows *bool)) modelcheck.Model[gapState, string] {
	return modelcheck.Model[gapState, string]{
		Name: "served/gaps", Init: []gapState{{}}, Next: gapState.next,
		Encode:  func(s gapState, out []byte) []byte { return fmt.Append(out, s) },
		Actions: func(_ gapState, out []string) []string { return append(out, "user", "own", "receive") },
		Properties: []modelcheck.Property[gapState]{
			modelcheck.Always(gapOwn, func(s gapState) bool {
				return s.holds(forge, func(own, _, superseded bool) bool { return !own || !superseded })
			}),
			modelcheck.Always(gapUser, func(s gapState) bool {
				return s.holds(forge, func(own, knowable, superseded bool) bool { return own || !knowable || superseded })
			}),
		},
	}
}

func servedAllModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(allWorld{}.model(), modelcheck.Options{}),
		modelcheck.CaseOf(contactModel(0), modelcheck.Options{}),
		modelcheck.CaseOf(gapModel(func(*settle.Receipt, *bool) {}), modelcheck.Options{}),
	}
}

func servedAllMutations() []modelcheck.Mutation {
	node := func(name string, forge func(*allState, *settle.Head, *settle.Node)) modelcheck.Mutation {
		return modelcheck.MutationOf("served/"+name, allWorld{node: forge}.model(), modelcheck.Options{}, allShown, 12)
	}
	gaps := func(name, property string, forge func(*settle.Receipt, *bool)) modelcheck.Mutation {
		return modelcheck.MutationOf("served/"+name, gapModel(forge), modelcheck.Options{}, property, 12)
	}
	return []modelcheck.Mutation{
		node("the cursor is taken for the settled revision", func(s *allState, _ *settle.Head, n *settle.Node) { n.Settled = uint64(s.cursor) }),
		node("rejections before the head are left out", func(_ *allState, _ *settle.Head, n *settle.Node) { n.Rejects = false }),
		node("the head's log is not compared", func(_ *allState, h *settle.Head, n *settle.Node) { n.Log = h.Log }),
		node("a node without a watch is trusted", func(_ *allState, _ *settle.Head, n *settle.Node) { n.Watching = true }),
		modelcheck.MutationOf("served/a contact before the call counts", contactModel(1), modelcheck.Options{}, contactCovers, 12),
		gaps("every gap is superseded", gapOwn, func(seen *settle.Receipt, ownFollows *bool) { *seen, *ownFollows = settle.NotReceived, false }),
		gaps("the nodes are not asked about gaps", gapUser, func(seen *settle.Receipt, _ *bool) { *seen = settle.NotReceived }),
		gaps("only the nodes are asked about gaps", gapUser, func(_ *settle.Receipt, ownFollows *bool) { *ownFollows = true }),
	}
}
