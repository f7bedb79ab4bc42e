package models

import (
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// The served model has a bucket of two keys that is written and re-created, nodes that follow it and lose their connection,
// and a caller who writes the first key and waits. The wait reads its revision from the leader, collects answers, reads the
// leader again and decides, with anything happening in between. A write's time also identifies it.

const (
	servedByAll   = "yes means that the roster has a node, and that each has served the caller's write"
	servedCurrent = "yes means that the caller's write is the last of its key, in the bucket that it went to"
	servedNames   = "yes means that no two nodes have one name"
	servedEnds    = "a wait can always end, and with yes if nothing is wrong"
	servedYes     = "a wait ends with yes"
)

type servedMessage struct {
	revision uint64
	time     int64
	kind     string // "put", "bad" or "delete"
}

type servedNode struct {
	name                 string
	listed, follows, cut bool
	log, newest          int64
	cursor               uint64
	row                  servedMessage // of the first key
	answer               protocol.Serving
	served               bool // it really served the caller's write when it last answered
}

type servedState struct {
	log, clock int64
	last       uint64
	keys       [2]servedMessage
	nodes      [2]servedNode

	mine      servedMessage
	writtenIn int64
	asked     protocol.Write // what the wait found at the caller's revision
	result    protocol.FleetAnswer
	current   bool // the caller's write was current at the decision
}

func (s servedState) encode(out []byte) []byte {
	message := func(m servedMessage) { out = append(out, byte(m.revision), byte(m.time), (m.kind + " ")[0]) }
	flags := func(all ...bool) {
		for _, b := range all {
			out = append(out, 0)
			if b {
				out[len(out)-1] = 1
			}
		}
	}
	out = append(out, byte(s.log), byte(s.clock), byte(s.last), byte(s.writtenIn), byte(s.result))
	out = append(out, byte(s.asked.Log), byte(s.asked.Revision), byte(s.asked.UnixNano))
	flags(s.asked.Removes, s.current)
	message(s.mine)
	for i, n := range s.nodes {
		out = append(out, n.name[0], byte(n.log), byte(n.newest), byte(n.cursor), byte(n.answer))
		flags(n.listed, n.follows, n.cut, n.served)
		message(n.row)
		message(s.keys[i])
	}
	return out
}

type servedAction struct {
	step string
	i    int
}

type servedWorld struct {
	name         string
	nodes        int
	writes, logs int64
	holding      func(*protocol.Write, *protocol.Holding)
	seen         func(*protocol.FleetSeen)
}

func (w servedWorld) next(was servedState, a servedAction) (servedState, bool) {
	s := was
	n := &s.nodes[a.i]
	switch {
	case s.result != protocol.FleetNotYet:
	case a.step == "put" || a.step == "bad" || a.step == "delete":
		if s.clock < w.writes {
			s.clock, s.last = s.clock+1, s.last+1
			s.keys[a.i] = servedMessage{s.last, s.clock, a.step}
		}
	case a.step == "that was the caller" && s.mine.time == 0:
		if s.mine = s.keys[0]; s.mine.time != 0 {
			s.writtenIn = s.log
		}
	case a.step == "re-create" && s.log < w.logs:
		s.log, s.last, s.keys = s.log+1, 0, [2]servedMessage{}
	case a.step == "follow" && !n.cut:
		n.follow(&s)
	case a.step == "cut or reconnect":
		n.cut = !n.cut
	case a.step == "read" && s.mine.time != 0 && s.asked.Revision == 0:
		s.asked = protocol.Write{Log: s.log, Revision: s.mine.revision}
		if m := s.keys[0]; m.revision == s.mine.revision {
			s.asked.UnixNano, s.asked.Removes = m.time, m.kind == "delete"
		}
	case a.step == "answer" && s.asked.Revision != 0 && !n.cut:
		w.answer(&s, n)
	case a.step == "decide" && s.asked.Revision != 0:
		w.decide(&s)
	}
	return s, s != was
}

// follow applies the next message that the log still has, or adopts a new log.
func (n *servedNode) follow(s *servedState) {
	if n.log != s.log {
		n.log, n.cursor, n.row = s.log, 0, servedMessage{}
		return
	}
	for revision := n.cursor + 1; revision <= s.last; revision++ {
		if i := slices.IndexFunc(s.keys[:], func(m servedMessage) bool { return m.revision == revision }); i >= 0 {
			n.cursor, n.newest = revision, s.keys[i].time
			if i == 0 && n.follows {
				n.row = s.keys[0]
			}
			return
		}
	}
}

func (w servedWorld) answer(s *servedState, n *servedNode) {
	asked, h := s.asked, protocol.Holding{Follows: n.follows, Log: n.log, Cursor: n.cursor, Newest: n.newest}
	if n.row.kind != "delete" {
		h.Revision, h.UnixNano, h.Rejected = n.row.revision, n.row.time, n.row.kind == "bad"
	}
	if w.holding != nil {
		w.holding(&asked, &h)
	}
	n.answer, n.served = protocol.Serves(asked, h), n.row == s.mine && n.row.kind != "bad"
}

func (w servedWorld) decide(s *servedState) {
	m := s.keys[0]
	seen := protocol.FleetSeen{WrittenIn: s.writtenIn, Log: s.log, Superseded: m.revision != s.asked.Revision || m.time != s.asked.UnixNano}
	for i := range s.nodes[:w.nodes] {
		n := &s.nodes[i]
		if (n.listed || n.answer != protocol.ServingUnknown) && !seen.Superseded {
			seen.Nodes = append(seen.Nodes, protocol.NodeSeen{Name: n.name, Listed: n.listed, Serving: n.answer})
		}
	}
	if w.seen != nil {
		w.seen(&seen)
	}
	if s.result = protocol.FleetServes(seen); s.result != protocol.FleetNotYet {
		s.current = m == s.mine && s.log == s.writtenIn
		return
	}
	for i := range s.nodes {
		s.nodes[i].answer, s.nodes[i].served = protocol.ServingUnknown, false
	}
}

func (w servedWorld) model() modelcheck.Model[servedState, servedAction] {
	a := servedNode{name: "a", listed: true, follows: true, log: 1}
	var inits []servedState
	for _, other := range []servedNode{a, {name: "b", listed: true, follows: true}, {name: "b", listed: true}, {name: "b", follows: true}} {
		other.log = 1
		inits = append(inits, servedState{log: 1, nodes: [2]servedNode{other, a}})
	}
	actions := []servedAction{{"put", 0}, {"bad", 0}, {"delete", 0}, {"put", 1}, {"that was the caller", 0}, {"re-create", 0}, {"read", 0}, {"decide", 0}}
	for i := range w.nodes {
		actions = append(actions, servedAction{"follow", i}, servedAction{"cut or reconnect", i}, servedAction{"answer", i})
	}
	yes := func(holds func(servedState) bool) func(servedState) bool {
		return func(s servedState) bool { return s.result != protocol.FleetYes || holds(s) }
	}
	some := func(s servedState, is func(servedNode) bool) bool { return slices.ContainsFunc(s.nodes[:w.nodes], is) }
	listed := func(s servedState) bool { return some(s, func(n servedNode) bool { return n.listed }) }
	twins := func(s servedState) bool { return w.nodes == 2 && s.nodes[0].name == s.nodes[1].name }
	return modelcheck.Model[servedState, servedAction]{
		Name: "served/" + w.name, Init: inits, Next: w.next,
		Actions: func(_ servedState, out []servedAction) []servedAction { return append(out, actions...) },
		Encode:  servedState.encode,
		Properties: []modelcheck.Property[servedState]{
			modelcheck.Always(servedCurrent, yes(func(s servedState) bool { return s.current })),
			modelcheck.Always(servedByAll, yes(func(s servedState) bool {
				return listed(s) && !some(s, func(n servedNode) bool { return n.listed && !n.served })
			})),
			modelcheck.Always(servedNames, yes(func(s servedState) bool { return !twins(s) })),
			modelcheck.Sometimes(servedYes, func(s servedState) bool { return s.result == protocol.FleetYes }),
			modelcheck.Reachable(servedEnds, func(s servedState) bool {
				wrong := !s.current || s.mine.kind == "bad" || !listed(s) || twins(s) || some(s, func(n servedNode) bool { return !n.follows })
				return s.mine.time == 0 || s.result == protocol.FleetYes || s.result != protocol.FleetNotYet && wrong
			}),
		},
	}
}

var (
	servedOne = servedWorld{name: "one node", nodes: 1, writes: 3, logs: 2}
	servedTwo = servedWorld{name: "two nodes", nodes: 2, writes: 2, logs: 1}
)

func servedModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(servedOne.model(), modelcheck.Options{}), modelcheck.CaseOf(servedTwo.model(), modelcheck.Options{}), markCase(), forgetCase(), strictCase()}
}

func servedMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, w servedWorld) {
		all = append(all, modelcheck.MutationOf("served/"+name, w.model(), modelcheck.Options{}, property, 12))
	}
	node := func(name, property string, forge func(*protocol.Write, *protocol.Holding)) {
		w := servedOne
		w.holding = forge
		add(name, property, w)
	}
	caller := func(name, property string, w servedWorld, forge func(*protocol.FleetSeen)) {
		w.seen = forge
		add(name, property, w)
	}
	node("a rejected value counts", servedByAll, func(_ *protocol.Write, h *protocol.Holding) { h.Rejected = false })
	node("the scope is not checked", servedByAll, func(_ *protocol.Write, h *protocol.Holding) { h.Follows = true })
	node("the cursor is not checked", servedByAll, func(w *protocol.Write, h *protocol.Holding) { h.Cursor = w.Revision })
	node("the node's log is not compared", servedByAll, func(w *protocol.Write, h *protocol.Holding) { h.Log = w.Log })
	node("a delete is taken for a put", servedEnds, func(w *protocol.Write, _ *protocol.Holding) { w.Removes = false })
	caller("the bucket's log is not compared", servedCurrent, servedOne, func(s *protocol.FleetSeen) { s.Log = s.WrittenIn })
	caller("the key is not read again", servedCurrent, servedOne, func(s *protocol.FleetSeen) {
		if s.Superseded {
			s.Superseded, s.Nodes = false, []protocol.NodeSeen{{Listed: true, Serving: protocol.ServingYes}}
		}
	})
	caller("an empty roster counts", servedByAll, servedOne, func(s *protocol.FleetSeen) {
		s.Nodes = append(s.Nodes, protocol.NodeSeen{Listed: true, Serving: protocol.ServingYes})
	})
	caller("missing nodes are left out", servedByAll, servedTwo, func(s *protocol.FleetSeen) {
		s.Nodes = slices.DeleteFunc(s.Nodes, func(n protocol.NodeSeen) bool { return n.Serving == protocol.ServingUnknown })
	})
	caller("names are not compared", servedNames, servedTwo, func(s *protocol.FleetSeen) {
		for i := range s.Nodes {
			s.Nodes[i].Name = fmt.Sprint(i)
		}
	})
	return slices.Concat(all, markMutations(), forgetMutations(), strictMutations())
}
