package reconcile

import (
	"fmt"
	"maps"
	"slices"
)

// Clone returns a copy that shares nothing with q, for the model.
func (q *Queue) Clone() *Queue {
	c := *q
	c.entries = make(map[string]*entry, len(q.entries))
	for key, e := range q.entries {
		c.entries[key] = new(*e)
	}
	for id := range c.lanes {
		c.lanes[id].entries = nil
		for _, e := range q.lanes[id].entries {
			c.lanes[id].entries = append(c.lanes[id].entries, c.entries[e.key])
		}
	}
	return &c
}

// String returns a text that differs for queues that may behave differently under the same limits.
func (q *Queue) String() string {
	b := fmt.Append(nil, int64(q.nextRetry), q.cleaning)
	for _, l := range q.lanes {
		b = fmt.Append(b, " ", int64(l.turn))
	}
	for _, key := range slices.Sorted(maps.Keys(q.entries)) {
		b = fmt.Append(b, *q.entries[key])
	}
	return string(b)
}
