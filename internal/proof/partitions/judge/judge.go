package judge

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Check returns the anomalies of a history. Porcupine may take the timeout for all keys together. A key that it has
// not decided by then is a finding.
func Check(h History, timeout time.Duration) []Finding {
	j := &judge{History: h, stored: map[*Call][]int{}}
	j.attribute()
	for _, c := range h.Calls {
		if !c.Verb.Reads() {
			j.checkOutcome(c)
		}
	}
	j.checkEntries()
	moments := j.replay()
	j.checkUnique(moments)
	j.checkTransactions(moments)
	j.checkLinearizable(time.Now().Add(timeout))
	return j.findings
}

type judge struct {
	History
	// These have an element for each entry.
	writer   []*Call  // nil if no call explains the entry
	previous []Entry  // of the same key
	token    []string // that was installed before it

	stored   map[*Call][]int // the indexes of a call's entries
	findings []Finding
}

func (j *judge) report(rule Rule, format string, args ...any) {
	j.findings = append(j.findings, Finding{rule, fmt.Sprintf(format, args...)})
}

// attribute finds the call that has written each entry.
func (j *judge) attribute() {
	byID, deletes := map[string]*Call{}, map[string][]*Call{}
	for _, c := range j.Calls {
		if c.Verb == Delete {
			deletes[c.Key] = append(deletes[c.Key], c)
		} else if !c.Verb.Reads() {
			byID[c.ID] = c
		}
	}
	last, token := map[string]Entry{}, ""
	for i, e := range j.Entries {
		c := byID[e.ID]
		if e.Deleted {
			c = deleter(deletes[e.Key], e, last[e.Key], token)
		}
		j.writer, j.previous, j.token = append(j.writer, c), append(j.previous, last[e.Key]), append(j.token, token)
		if c != nil {
			j.stored[c] = append(j.stored[c], i)
		}
		if e.Fence {
			token = e.ID
		} else {
			last[e.Key] = e
		}
	}
}

// deleter returns the call that best explains a delete marker, or nil. A marker has no ID, so it is blamed on a call
// that was refused only if no other can have written it.
func deleter(deletes []*Call, marker, previous Entry, token string) *Call {
	var candidates []*Call
	for _, c := range deletes {
		if c.Outcome == OK && c.Rev == marker.Rev {
			return c
		}
		if c.Outcome != OK && c.At == previous.Rev {
			candidates = append(candidates, c)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	blame := func(c *Call) int {
		switch {
		case c.Outcome == Unknown && c.Token == token:
			return 0
		case c.Token == token:
			return 1
		}
		return 2
	}
	return slices.MinFunc(candidates, func(a, b *Call) int {
		return cmp.Or(cmp.Compare(blame(a), blame(b)), cmp.Compare(a.Begin, b.Begin))
	})
}

// checkOutcome compares what a write has returned with what is stored of it.
func (j *judge) checkOutcome(c *Call) {
	var revs []uint64
	for _, i := range j.stored[c] {
		revs = append(revs, j.Entries[i].Rev)
	}
	n, want := len(revs), c.entries()
	switch {
	case n > want:
		j.report(StoredTwice, "%v; it is at the revisions %v", c, revs)
	case want == 0:
	case n > 0 && (n < want || revs[n-1]-revs[0] != uint64(n-1)):
		j.report(Torn, "%v; it is at the revisions %v, want %d in a row", c, revs, want)
	case c.Outcome == OK && (n == 0 || revs[n-1] > c.Rev || (revs[n-1] < c.Rev && !c.Verb.mayReturnLater())):
		j.report(Lost, "%v; it has returned %d, and is at the revisions %v", c, c.Rev, revs)
	}
	if n > 0 && c.Outcome != OK && c.Outcome != Unknown {
		j.report(RefusedButStored, "%v; it is at the revisions %v", c, revs)
	}
	if c.Verb == Put && c.Outcome == Conflict {
		j.report(FalseConflict, "%v", c)
	}
}

// checkEntries checks that the stream should have admitted each entry, and that it has fenced out no holder.
func (j *judge) checkEntries() {
	var holder *Call // the Fence whose token is installed
	for i, e := range j.Entries {
		c, before := j.writer[i], j.previous[i]
		switch {
		case c == nil:
			j.report(Unexplained, "%+v", e)
		case e.Fence:
			j.checkHolder(holder, c.Begin)
			holder = c
		case c.Token != j.token[i]:
			j.report(PassedFence, "%v; it has the token %q, and %q was installed at its revision %d",
				c, c.Token, j.token[i], e.Rev)
		case e.Key != c.Key || before.ID == c.ID: // only the first entry of the call's key has a condition
		case c.Verb.RequiresRevision() && before.Rev != c.At:
			j.report(ConditionIgnored, "%v; it requires the revision %d, and follows %+v", c, c.At, before)
		case (c.Verb == Create || c.Verb == Mutate) && before.ID != e.Saw:
			j.report(ConditionIgnored, "%v; it requires the row %q, and follows %+v", c, e.Saw, before)
		}
	}
	j.checkHolder(holder, never)
}

// checkHolder checks the calls with a fence's token between its success and the beginning of the next Fence.
func (j *judge) checkHolder(fence *Call, next time.Duration) {
	if fence == nil || fence.Outcome != OK || len(j.stored[fence]) > 1 {
		return
	}
	for _, c := range j.Calls {
		if c.Outcome == FencedOut && c.Token == fence.ID && c.Begin > fence.End && c.End < next {
			j.report(FalselyFenced, "%v; no other token has followed %v", c, fence)
		}
	}
}
