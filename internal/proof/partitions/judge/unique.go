package judge

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// holdings has the unique values of each row, by key.
type holdings map[string][]string

// rival returns a row other than key that has one of key's values, and that value.
func (h holdings) rival(key string, values []string) (other, value string, found bool) {
	for _, other := range slices.Sorted(maps.Keys(h)) {
		for _, value := range values {
			if other != key && slices.Contains(h[other], value) {
				return other, value, true
			}
		}
	}
	return "", "", false
}

// wouldShare reports whether a row of a call would have a value of another row, if the call were stored.
func (h holdings) wouldShare(c *Call) bool {
	after := maps.Clone(h)
	maps.Copy(after, c.Wants)
	for key, values := range c.Wants {
		if _, _, found := after.rival(key, values); found {
			return true
		}
	}
	return false
}

// moment is the table between two writes. It has begun no sooner than from, and ended no later than to.
type moment struct {
	holdings
	from, to time.Duration
	// ids has the ID in each row, and next is the call whose write has ended the moment, or nil.
	ids  map[string]string
	next *Call
}

// mayLieWithin reports whether the moment and a call may have overlapped.
func (m moment) mayLieWithin(c *Call) bool { return m.from <= c.End && c.Begin <= m.to }

// checkUnique checks that no write has made a duplicate, and that each one that was refused for it would have.
func (j *judge) checkUnique(moments []moment) {
	for _, c := range j.Calls {
		explains := func(m moment) bool { return m.mayLieWithin(c) && m.wouldShare(c) }
		if c.Outcome == Duplicate && !slices.ContainsFunc(moments, explains) {
			j.report(FalseDuplicate, "%v; it wants %v", c, c.Wants)
		}
	}
}

// replay returns the table before the first write and after each, and reports the writes that have made a duplicate.
//
// A write is stored after its call begins, and before that succeeds. The order of the stream extends those limits to
// the writes after it and before it.
func (j *judge) replay() []moment {
	moments, latest := []moment{{holdings: holdings{}, ids: map[string]string{}}}, map[string]int{}
	for first, end := 0, 0; first < len(j.Entries); first = end {
		c, before := j.writer[first], &moments[len(moments)-1]
		after := moment{holdings: maps.Clone(before.holdings), ids: maps.Clone(before.ids), from: before.from}
		for end = first; end == first || j.continuesBatch(end); end++ {
			e := j.Entries[end]
			after.holdings[e.Key], after.ids[e.Key], latest[e.Key] = strings.Fields(e.Values), e.ID, end
		}

		for _, e := range j.Entries[first:end] {
			wasKept := func(value string) bool { return slices.Contains(before.holdings[e.Key], value) }
			taken := slices.DeleteFunc(strings.Fields(e.Values), wasKept)
			if other, value, found := after.rival(e.Key, taken); found {
				j.report(SharedValue, "%v has given %s to %s at revision %d; %s has it at revision %d, from %v",
					c, value, e.Key, e.Rev, other, j.Entries[latest[other]].Rev, j.writer[latest[other]])
			}
		}

		before.to, before.next = never, c
		if c != nil && c.Outcome == OK {
			before.to = c.End
		}
		// Several calls may explain a delete marker, unless one of them has returned its revision.
		if isCertain := c != nil && (c.Verb != Delete || c.Outcome == OK); isCertain {
			after.from = max(after.from, c.Begin)
		}
		moments = append(moments, after)
	}

	moments[len(moments)-1].to = never
	for i := len(moments) - 2; i >= 0; i-- {
		moments[i].to = min(moments[i].to, moments[i+1].to)
	}
	return moments
}

// continuesBatch reports whether entry i exists, and directly follows another one of its call.
func (j *judge) continuesBatch(i int) bool {
	return i < len(j.Entries) && j.writer[i] != nil && j.writer[i] == j.writer[i-1] &&
		j.Entries[i].Rev == j.Entries[i-1].Rev+1
}
