package dst

import (
	"fmt"
	"testing"
)

// lieCounts counts the schedules with one kind of lie from the log, and those that ended with an audit pending or stopped.
type lieCounts struct{ told, pending, stopped int }

// lieBounds limits the percentage of such schedules, since a fold that always gave up would be correct but useless.
var lieBounds = map[string]struct{ pending, stopped int }{
	"stale": {0, 8}, "new-info": {2, 6}, "new-list": {0, 5}, "new-open": {12, 24}, "unknown": {8, 0}, "clamp": {14, 4}, gap: {55, 22},
}

// lie counts a schedule in which the log lied.
func (n *counts) lie(kind string, t *tally) {
	l := n.lies[kind]
	if l == nil {
		l = &lieCounts{}
		n.lies[kind] = l
	}
	l.told++
	l.pending, l.stopped = l.pending+min(t.pending, 1), l.stopped+min(t.stopped, 1)
}

// check returns an error if too many schedules did not converge, or none had the lie.
func (l *lieCounts) check(kind string) error {
	bound, ok := lieBounds[kind]
	if !ok || l.told == 0 || 100*l.pending > bound.pending*l.told || 100*l.stopped > bound.stopped*l.told {
		return fmt.Errorf("of %d schedules with the lie %q %d ended with an audit pending and %d stopped; at most %d and %d percent may",
			l.told, kind, l.pending, l.stopped, bound.pending, bound.stopped)
	}
	return nil
}

// lies adds up the lies of all stories.
func (c *counter) lies() map[string]*lieCounts {
	all := map[string]*lieCounts{}
	for kind := range lieBounds {
		all[kind] = &lieCounts{}
	}
	for _, n := range c.n {
		for kind, l := range n.lies {
			if all[kind] == nil {
				all[kind] = &lieCounts{}
			}
			all[kind].told, all[kind].pending, all[kind].stopped = all[kind].told+l.told, all[kind].pending+l.pending, all[kind].stopped+l.stopped
		}
	}
	return all
}

// TestTooManyDoNotConverge: check rejects a fold that always has an audit pending or always stops, and an unused lie.
func TestTooManyDoNotConverge(t *testing.T) {
	for what, c := range map[string]struct {
		kind string
		n    lieCounts
		ok   bool
	}{
		"as it is":          {"clamp", lieCounts{1000, 88, 15}, true},
		"always pending":    {"clamp", lieCounts{1000, 1000, 0}, false},
		"always stopped":    {"clamp", lieCounts{1000, 0, 1000}, false},
		"one that may not":  {"unknown", lieCounts{1000, 0, 1}, false},
		"an unused lie":     {"clamp", lieCounts{}, false},
		"one without bound": {"another", lieCounts{1000, 0, 0}, false},
	} {
		if err := c.n.check(c.kind); (err == nil) != c.ok {
			t.Errorf("%s: %v", what, err)
		}
	}
}
