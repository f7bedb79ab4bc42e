package streamchaos

import (
	"cmp"
	"slices"
	"time"
)

// settled is a completed operation. No call that starts later may be ordered before its position.
type settled struct {
	at  time.Duration
	pos int
	by  *op
}

// asking is a call in the sweep. A fenced-out session counts as one call, from the earliest time that it could have been
// rejected.
type asking struct {
	at    time.Duration
	o     *op
	until time.Duration // when a session was rejected at the latest; 0 for a call
	low   int           // the result refers to a later position than this
}

// order checks linearizability. It sweeps the calls by time, and requires the log's order to agree with every pair of calls
// that do not overlap.
func (j *judge) order() {
	calls := j.lockedOut()
	for _, o := range j.ops {
		calls = append(calls, asking{at: o.call, o: o})
	}
	slices.SortFunc(calls, func(a, b asking) int { return cmp.Compare(a.at, b.at) })
	acks := j.acks()
	high, done := settled{}, 0
	var more []settled // by responses, which take effect when they were received
	for _, c := range calls {
		for ; done < len(acks) && acks[done].at < c.at; done++ {
			if acks[done].pos > high.pos {
				high = acks[done]
			}
		}
		more = slices.DeleteFunc(more, func(s settled) bool {
			if s.at >= c.at {
				return false
			}
			if s.pos > high.pos {
				high = s
			}
			return true
		})
		if c.until > 0 {
			j.fencedHolds(c.o, max(high.pos, c.low), c.until)
		} else if pos := j.ordered(c.o, high); pos > 0 {
			more = append(more, settled{at: c.o.ret, pos: pos, by: c.o})
		}
	}
}

// acks returns the acknowledged appends by time of acknowledgment.
func (j *judge) acks() (all []settled) {
	for _, o := range j.ops {
		if o.verb != verbAppend || o.verdict != told {
			continue
		}
		if a, ok := acked(o, j.lies[o.id]); ok {
			all = append(all, settled{at: o.ret, pos: a.pos, by: o})
		}
	}
	slices.SortFunc(all, func(a, b settled) int { return cmp.Compare(a.at, b.at) })
	return all
}

// ordered checks one call against the position completed before it, and returns the position that it completes, or 0.
func (j *judge) ordered(o *op, high settled) int {
	for _, a := range j.lies[o.id] {
		if a.pos < high.pos {
			rule := ruleOrder
			if a.reign < j.reignAt(high.pos) {
				rule = ruleStale // a fence is between them
			}
			j.find(rule, "%s lies at %d, before what %s settled", o, a.number, high.by)
		}
	}
	switch {
	case o.verb == verbFence && o.verdict == told:
		return j.fenceHolds(o, high.pos)
	case o.verb == verbTail && o.verdict == told:
		return j.tailHolds(o, high.pos)
	case o.verb == verbToken && o.verdict == told:
		pos, ok := j.standing(o.installed, high.pos, o.ret, nil)
		if !ok {
			j.find(ruleFence, "%s reports %q, which was not installed then: position %d", o, o.installed, high.pos)
		}
		return pos
	case o.verdict == fenced && (o.session == nil || o.verb == verbOpen):
		return j.fencedHolds(o, high.pos, o.ret)
	}
	return 0
}

// lockedOut returns the fenced-out sessions. Each rejection must name a token that was installed between the session's last
// open and its first rejection, and after its last admitted batch.
func (j *judge) lockedOut() (all []asking) {
	outs := map[*session]*asking{}
	for _, o := range j.ops {
		if o.verb != verbAppend || o.verdict != fenced || o.session == nil {
			continue
		}
		out := outs[o.session]
		if out == nil {
			out = &asking{at: o.call, o: o, until: o.ret}
			outs[o.session] = out
		}
		if out.o.installed != o.installed {
			j.find(ruleFenced, "%s reports %q, and another batch of its session %q", o, o.installed, out.o.installed)
		}
		out.until = min(out.until, o.ret)
	}
	for s, out := range outs {
		for _, open := range s.opens {
			if open.from < out.until {
				out.at = open.from // an idle session can be fenced out at any later time
			}
		}
	}
	last := map[*session]int{}
	for _, o := range j.ops {
		if a, ok := acked(o, j.lies[o.id]); ok && o.verdict == told && o.session != nil {
			last[o.session] = max(last[o.session], a.pos)
		}
	}
	for s, out := range outs {
		out.low = last[s]
		all = append(all, *out)
	}
	return all
}

// reads checks what readers received against the log.
func (j *judge) reads() {
	n := uint64(len(j.numbers))
	for _, r := range j.readings {
		for _, text := range r.wrong {
			j.find(ruleReaders, "%s: %s", r.what, text)
		}
		for _, s := range r.got {
			j.tally.Reads++
			if s.number >= n {
				j.find(ruleReaders, "%s saw record %d; the log ends at %d", r.what, s.number, n)
			} else if at := j.numbers[s.number]; at.hash != s.hash || at.time != s.time {
				j.find(ruleReaders, "%s saw another record %d than the log holds, of time %d and not %d", r.what, s.number, s.time, at.time)
			}
		}
		if r.follow && uint64(len(r.got)) < j.tail {
			j.find(ruleReaders, "%s saw %d records; the tail was %d", r.what, len(r.got), j.tail)
		}
	}
}
