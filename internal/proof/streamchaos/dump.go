package streamchaos

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

// history returns the evidence as text: the calls by time, the attempts to open each session, and the log at the
// positions that findings name.
func (e evidence) history() []byte {
	var out bytes.Buffer
	var sessions []*session

	byCall := func(a, b *op) int { return cmp.Compare(a.call, b.call) }
	for _, o := range slices.SortedStableFunc(slices.Values(e.ops), byCall) {
		fmt.Fprintf(&out, "%s: start %d, end %d, tail %d, installed %q, resent %t, error %v\n",
			o, o.start, o.end, o.tail, o.installed, o.resent, o.err)
		if o.session != nil && !slices.Contains(sessions, o.session) {
			sessions = append(sessions, o.session)
		}
	}

	for _, s := range sessions {
		for _, open := range s.opens {
			fmt.Fprintf(&out, "session %d: open sent %v, ended %v\n", s.id, open.from, open.to)
		}
	}

	j := newJudge(e)
	j.chain()
	for _, r := range j.reigns {
		fmt.Fprintf(&out, "position %d: fence %d of %q\n", r.pos, r.fence, r.token)
	}
	for number, at := range j.numbers {
		if at.op != nil {
			fmt.Fprintf(&out, "position %d: record %d of append %s\n", at.pos, number, name(at.op.id))
		}
	}

	return out.Bytes()
}
