package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The short mirror model has an origin that keeps the last message of each of two keys, its mirror, and a node of the
// mirror. Either server can lose its last message, and the link between them can go down. The node may or may not be
// permitted to ask the origin.

const (
	shortWaits  = "a node does not stop for a mirror whose origin has lost nothing"
	shortStops  = "a node does not wait for a mirror that has copied all of its origin"
	shortAudits = "an audit finds no difference if the origin has lost nothing"
	shortWrites = 4
)

type shortMessage struct{ key, time uint8 }

// shortLog holds the messages by revision. One that was overwritten or skipped is zero.
type shortLog struct {
	at   [shortWrites + 1]shortMessage
	last uint8
}

func (l *shortLog) store(revision uint8, m shortMessage) {
	for r := range l.at {
		if l.at[r].key == m.key {
			l.at[r] = shortMessage{}
		}
	}
	l.at[revision], l.last = m, revision
}

// contradicts reports whether l has another message at the revision of the node's last one.
func (l shortLog) contradicts(node shortLog) bool {
	return l.at[node.last].time != 0 && l.at[node.last] != node.at[node.last]
}

type shortState struct {
	origin, mirror, node shortLog
	// synced is what a power cut leaves of the mirror.
	synced         shortLog
	clock          uint8
	linked, mayAsk bool
	// patient is true if the mirror has been idle for settle.MirrorPatience.
	patient    bool
	originLost bool
}

// lag returns the number of messages that the mirror has yet to copy.
func (s shortState) lag() (n uint64) {
	for _, m := range s.origin.at[s.mirror.last+1:] {
		if m.time != 0 {
			n++
		}
	}
	return n
}

func (s shortState) idle() bool { return s.linked && s.lag() == 0 }

func (s shortState) next(step string) (shortState, bool) {
	switch {
	case (step == "a" || step == "b") && s.clock < shortWrites:
		s.clock++
		s.origin.store(s.origin.last+1, shortMessage{step[0], s.clock})
	case step == "copy" && s.linked && s.lag() > 0:
		r := s.mirror.last + 1
		for s.origin.at[r].time == 0 {
			r++
		}
		s.mirror.store(r, s.origin.at[r])
	case step == "follow" && s.mirror.last > s.node.last && !s.mirror.contradicts(s.node):
		for r := s.node.last + 1; r <= s.mirror.last; r++ {
			if m := s.mirror.at[r]; m.time != 0 {
				s.node.store(r, m)
			}
		}
	case step == "sync":
		s.synced = s.mirror
	case step == "cut the mirror":
		s.mirror, s.linked = s.synced, false
	case step == "cut the origin" && s.origin.last > 0 && !s.originLost:
		s.origin.at[s.origin.last] = shortMessage{}
		s.origin.last, s.originLost = s.origin.last-1, true
	case step == "link":
		s.linked = true
	case step != "wait":
		return s, false
	}
	s.patient = step == "wait" && s.idle()
	return s, true
}

// shortRules are the functions under test.
type shortRules struct {
	behind  func(settle.ShortMirror) bool
	audited func(connected bool, lag uint64, unproven bool) bool
}

func (r shortRules) waits(s shortState) bool {
	var seen settle.ShortMirror
	if s.patient {
		seen.Idle = settle.MirrorPatience
	}
	if s.idle() && s.mayAsk {
		seen.Origin = settle.OriginHas
		if s.origin.last < s.node.last || s.origin.contradicts(s.node) {
			seen.Origin = settle.OriginLacks
		}
	}
	return r.behind(seen)
}

// auditDiffers reports whether an audit runs, and finds that the node and the mirror differ.
// The mirror keeps its lag while its link is down, so the model audits only while it is up.
func (r shortRules) auditDiffers(s shortState) bool {
	return s.linked && s.node.last == s.mirror.last && r.audited(true, s.lag(), false) && s.node != s.mirror
}

func shortMirrorModel(forge func(*shortRules)) modelcheck.Model[shortState, string] {
	r := shortRules{settle.MirrorIsBehind, settle.MirrorCanBeAudited}
	forge(&r)
	short := func(s shortState) bool { return s.mirror.last < s.node.last }
	return modelcheck.Model[shortState, string]{
		Name: "short-mirror", Init: []shortState{{}, {mayAsk: true}}, Next: shortState.next,
		Encode: func(s shortState, out []byte) []byte { return fmt.Append(out, s) },
		Actions: func(_ shortState, out []string) []string {
			return append(out, "a", "b", "copy", "follow", "sync", "cut the mirror", "cut the origin", "link", "wait")
		},
		Properties: []modelcheck.Property[shortState]{
			modelcheck.Always(shortWaits, func(s shortState) bool { return !short(s) || s.originLost || r.waits(s) }),
			modelcheck.Always(shortStops, func(s shortState) bool {
				return !short(s) || !s.idle() || !s.mayAsk && !s.patient || s.origin.last >= s.node.last || !r.waits(s)
			}),
			modelcheck.Always(shortAudits, func(s shortState) bool { return s.originLost || !r.auditDiffers(s) }),
		},
	}
}

func shortMirrorCase() modelcheck.Case {
	return modelcheck.CaseOf(shortMirrorModel(func(*shortRules) {}), modelcheck.Options{})
}

func shortMirrorMutations() []modelcheck.Mutation {
	mutation := func(name, property string, forge func(*shortRules)) modelcheck.Mutation {
		return modelcheck.MutationOf("short-mirror/"+name, shortMirrorModel(forge), modelcheck.Options{}, property, 14)
	}
	seeing := func(forge func(*settle.ShortMirror)) func(*shortRules) {
		return func(r *shortRules) {
			r.behind = func(m settle.ShortMirror) bool { forge(&m); return settle.MirrorIsBehind(m) }
		}
	}
	type seen = settle.ShortMirror
	return []modelcheck.Mutation{
		mutation("no answer counts as a loss", shortWaits, seeing(func(m *seen) { m.Idle = settle.MirrorPatience })),
		mutation("the origin is not asked", shortStops, seeing(func(m *seen) { m.Origin = settle.OriginUnknown })),
		mutation("an idle mirror is waited for", shortStops, seeing(func(m *seen) { m.Idle = 0 })),
		mutation("a mirror that lags is audited", shortAudits, func(r *shortRules) {
			r.audited = func(bool, uint64, bool) bool { return true }
		}),
	}
}
