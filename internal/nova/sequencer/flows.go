package sequencer

// Flow identifies batches that are admitted in submission order: those of one session or, for the zero value, all unary
// appends. A flow's batches come after everything that was queued before NewFlow. A lost session's batch that is still
// waiting for buffer space is not queued yet, so it can follow its resent copy.
type Flow struct{ id, after uint64 }

// flows queues appends for admission. It is FIFO within a flow and deficit round robin across flows, so that each gets a
// fair share of the bytes. The zero value is empty.
type flows struct {
	of   map[uint64]*flow
	turn fifo[*flow] // non-empty flows, the current one first
	idle *flow       // an empty flow to reuse
	past uint64      // all submissions up to this number are dequeued
}

// flow is the queue of one Flow.
type flow struct {
	Flow
	items  fifo[item]
	credit int64 // bytes left in this turn
}

// turnBytes is a flow's credit per turn. A larger batch waits several turns.
const turnBytes = 64 << 10

func (f *flows) add(it item) {
	if f.of == nil {
		f.of = map[uint64]*flow{}
	}
	w := f.of[it.append.Flow.id]
	if w == nil {
		if w, f.idle = f.idle, nil; w == nil {
			w = &flow{}
		}
		w.Flow, w.credit = it.append.Flow, turnBytes
		f.of[w.id] = w
		f.turn.push(w)
	}
	w.items.push(it)
}

// next dequeues the next append.
func (f *flows) next() (it item, ok bool) {
	for looked := false; f.turn.len() > 0; {
		w := f.turn.first()
		if w.after > f.past && !looked {
			looked = true
			f.updatePast()
		}
		if w.after > f.past {
			f.turn.pop()
			f.turn.push(w) // another flow still holds an earlier submission
			continue
		}
		if it = w.items.first(); it.size > w.credit {
			w.credit += turnBytes
			f.turn.pop()
			f.turn.push(w)
			continue
		}
		w.credit -= it.size
		w.items.pop()
		if w.items.len() == 0 {
			f.turn.pop()
			delete(f.of, w.id)
			f.idle = w
		}
		return it, true
	}
	return item{}, false
}

// updatePast recomputes past.
func (f *flows) updatePast() {
	oldest := f.turn.first().items.first().number
	for _, w := range f.turn.all[f.turn.at:] {
		oldest = min(oldest, w.items.first().number)
	}
	f.past = oldest - 1
}

// fifo is a queue that reuses its memory.
type fifo[T any] struct {
	all []T
	at  int // index of the head
}

func (q *fifo[T]) len() int { return len(q.all) - q.at }

func (q *fifo[T]) first() T { return q.all[q.at] }

func (q *fifo[T]) push(v T) {
	if q.at > len(q.all)/2 {
		n := copy(q.all, q.all[q.at:])
		clear(q.all[n:])
		q.all, q.at = q.all[:n], 0
	}
	q.all = append(q.all, v)
}

func (q *fifo[T]) pop() {
	var none T
	q.all[q.at] = none
	q.at++
}
