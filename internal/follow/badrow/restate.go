package badrow

// A hook may change its state for an event, and then reject the event or fail. If the fold went on without that event,
// the hook would keep a value that the table lacks. So a function of Follow gets another event in its place, which
// restates what the table holds.

// StoredRow stands for the row that a key had before the flush, or for its absence.
const StoredRow = -1

// Chains links the events of each key in a flush. Every event must set or remove its row.
type Chains struct {
	prev []int // the key's previous event, or StoredRow
	next []int // see successors
}

// Link returns the chains of the events.
func Link(events []Event) Chains {
	c := Chains{prev: make([]int, len(events)), next: successors(events)}
	for i := range c.prev {
		c.prev[i] = StoredRow
	}
	for i, next := range c.next {
		if next != 0 {
			c.prev[next] = i
		}
	}
	return c
}

// Restate returns what the hook gets in place of the event at a position: the key's last event that the table applies,
// or StoredRow. It returns false if the hook needs nothing, because the key has a later event.
func (c Chains) Restate(at int, applies func(at int) bool) (from int, needed bool) {
	if c.next[at] != 0 {
		return 0, false
	}
	for at != StoredRow && !applies(at) {
		at = c.prev[at]
	}
	return at, true
}

// Middle returns a position between lo and hi at which a call can end without dividing an atomic batch.
// It returns false if there is none. omit is nil if no event is omitted.
func (c Chains) Middle(events []Event, omit []bool, lo, hi int) (int, bool) {
	all := cuts(events[:hi], lo, c.next, omit)
	if len(all) > 0 && all[len(all)-1] == hi {
		all = all[:len(all)-1]
	}
	if len(all) == 0 {
		return 0, false
	}
	return all[len(all)/2], true
}
