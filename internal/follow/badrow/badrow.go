// Package badrow finds the event on which a table's Apply hook fails, and decides when the fold may go on without it. That is
// when the bucket has replaced the value. These decisions do no I/O, and the models call them too.
//
// [BeginStart] ends the crash loop of a program that fails on a row which is already stored.
package badrow

// Event describes one change of a row in a flush.
type Event struct {
	Key string
	// Revision and UnixNano are those of its message, or 0 for the delete of a repair.
	Revision uint64
	UnixNano int64
	// Put and Removes are both false for an event that leaves the row as it is.
	Put, Removes bool
	// WholeAt is the position after the last event of its atomic batch, or 0 outside a batch.
	WholeAt int
}

// Message is the last message of a key in the log.
type Message struct {
	Revision uint64
	UnixNano int64
	// Put and Removes are as in Event.
	Put, Removes bool
}

// Precedes reports whether m is zero or older than e. The log then lacks e.
func (m Message) Precedes(e Event) bool { return m.Revision < e.Revision && !m.follows(e) }

// follows compares the times too, since revisions repeat in a log that was rewound.
func (m Message) follows(e Event) bool {
	return m.Revision > e.Revision || e.UnixNano != 0 && m.UnixNano > e.UnixNano
}

// Seen holds the log's answer about the key of an event, and the state of the flush.
type Seen struct {
	// Last is zero if the log has no message of the key. Absences counts the attempts at which Last preceded the event.
	Last     Message
	Absences int
	// AbsenceRemoves is true if a sweep or an audit removes a row that the log lacks. Otherwise the row may be the only copy.
	AbsenceRemoves bool
	// Adopts means that the event's log has been replaced or rewound, and that the fold may give up its rows for those of the new one.
	Adopts bool
	// Cursor is that of the flush, and Growing means that the flush will take in later updates.
	Cursor  uint64
	Growing bool
}

// Replaced reports whether the fold may go on without e, although no later event of the flush replaces it.
func Replaced(e Event, s Seen) bool {
	switch {
	case !e.Put: // the hook would keep the row if the newer value is rejected
		return false
	case s.Adopts:
		return true
	case s.Last.Precedes(e): // one answer may be that of a leader that was replaced
		return s.AbsenceRemoves && s.Absences >= 2
	case s.Growing && s.Last.Revision > s.Cursor: // waiting for it keeps an atomic batch whole
		return false
	}
	return s.Last.follows(e) && (s.Last.Put || s.Last.Removes)
}

// successors returns for each event the position of the next one that sets or removes its row, or 0.
func successors(events []Event) []int {
	next, byKey := make([]int, len(events)), map[string]int{}
	for i := len(events) - 1; i >= 0; i-- {
		e := &events[i]
		next[i] = byKey[e.Key]
		if e.Put || e.Removes {
			byKey[e.Key] = i
		}
	}
	return next
}

// cuts returns the positions at which a call may end without dividing an atomic batch, in order. If an event of a batch is
// omitted, its successor takes its place. The positions are those after from, where a call can begin.
func cuts(events []Event, from int, next []int, omit []bool) (all []int) {
	wholeAt := 0
	for i := from; i < len(events); i++ {
		wholeAt = max(wholeAt, events[i].WholeAt)
		if omit != nil && omit[i] && i < wholeAt {
			wholeAt = max(wholeAt, next[i]+1)
		}
		if i+1 >= wholeAt {
			all = append(all, i+1)
		}
	}
	return all
}
