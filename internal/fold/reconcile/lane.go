package reconcile

import "time"

// laneID is why a key waits. A lower one goes first.
type laneID uint8

const (
	laneChanged laneID = iota
	laneFirstPass
	laneRequested
	laneChangedFailing
	laneRetry
	laneCount
)

// restPerWork gives each lane a tenth of one worker's time while the lanes before it are never empty.
const restPerWork = 9

// lane is a heap of entries, the one that is due first on top.
type lane struct {
	entries []*entry
	running int
	turn    time.Duration // after this time, one job of it goes before the other lanes
}

func (l *lane) Len() int { return len(l.entries) }

func (l *lane) Less(i, j int) bool {
	a, b := l.entries[i], l.entries[j]
	return a.due < b.due || a.due == b.due && a.key < b.key
}

func (l *lane) Swap(i, j int) {
	l.entries[i], l.entries[j] = l.entries[j], l.entries[i]
	l.entries[i].position, l.entries[j].position = int32(i), int32(j)
}

func (l *lane) Push(x any) {
	e := x.(*entry)
	e.position = int32(len(l.entries))
	l.entries = append(l.entries, e)
}

func (l *lane) Pop() any {
	last := len(l.entries) - 1
	e := l.entries[last]
	l.entries[last] = nil
	l.entries = l.entries[:last]
	return e
}

// readyAt returns when a lane's next job may begin, unless something else happens first.
func (q *Queue) readyAt(id laneID) time.Duration {
	l := &q.lanes[id]
	failing := q.lanes[laneChangedFailing].running + q.lanes[laneRetry].running
	switch {
	case l.Len() == 0 || q.running >= q.limits.Workers:
		return Never
	case id == laneChangedFailing && l.running == 0: // a correction does not wait for slow retries
	case id >= laneChangedFailing && failing >= max(q.limits.Workers/2, 1): // the other half is for good keys
		return Never
	case id == laneRetry:
		return max(l.entries[0].due, q.nextRetry)
	}
	return l.entries[0].due
}

// chooseLane returns the ready lane whose turn is the most overdue, or else the first that is ready.
func (q *Queue) chooseLane(now time.Duration) (chosen laneID, ok bool) {
	earliest := now
	for id := range laneCount {
		if q.readyAt(id) > now {
			continue
		}
		if !ok {
			chosen, ok = id, true
		}
		if l := &q.lanes[id]; l.running == 0 && l.turn < earliest {
			chosen, earliest = id, l.turn
		}
	}
	return chosen, ok
}

// Next returns when Take should be called again if nothing else happens, or Never.
func (q *Queue) Next() time.Duration {
	next := Never
	for id := range laneCount {
		next = min(next, q.readyAt(id))
	}
	return next
}

// waiting returns the number of keys that wait for their first call, or for one after a change.
func (q *Queue) waiting() int {
	return q.lanes[laneChanged].Len() + q.lanes[laneFirstPass].Len() + q.lanes[laneChangedFailing].Len()
}
