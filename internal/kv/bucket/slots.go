package bucket

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"
)

// This file has a queue that keeps its throughput under overload. The oldest caller of a long queue is the one that is
// about to give up, so in a plain queue every slot would go to a call that fails. Two rules prevent that:
//
//   - A caller whose deadline is too near is turned away before it sends anything.
//   - A cancellation can't be foreseen. So if the oldest caller gives up after all, the newest few go next.

var errTooLate = fmt.Errorf("too little time is left for the write: %w", context.DeadlineExceeded)

// newestPerWaste is how many of the newest callers go first after the oldest has wasted its slot or turn. Their own
// failures don't count, so the front of a queue keeps moving.
const newestPerWaste = 8

// Slots limits the writes in flight. Call [Slots.SetLimit] first. It is safe for concurrent use.
type Slots struct {
	mu          sync.Mutex
	limit, held int
	reserved    int       // slots of writes that have returned; see Reserve
	waiting     list.List // of *Slot, the oldest first
	newestFirst int       // the number of slots that go to the back of the queue next
	roundTrip   roundTrip // since the slots were last all free
}

// SetLimit sets the number of slots. Writes keep the ones that they hold.
func (q *Slots) SetLimit(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limit = n
	q.dispatch()
}

// InUse reports whether any slot is held, or all are reserved.
func (q *Slots) InUse() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.held > 0 || !q.hasRoom()
}

func (q *Slots) hasRoom() bool { return q.held+q.reserved < q.limit }

// Reserve takes a slot for the work that a write has left on the server. It does not wait, and may exceed the limit.
// Call release once.
func (q *Slots) Reserve() (release func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reserved++

	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.reserved--
		q.dispatch()
	}
}

// For returns the slot of a write that takes this many round trips. It is not yet held. Call [Slot.Finish] when the
// write returns.
func (q *Slots) For(trips int) *Slot { return &Slot{q: q, trips: trips} }

// enqueue puts a new write at the back of the queue, and a retry half a round of writes from the front.
//
// On a long link writes leave in bursts, and the first of each burst collide with what other clients have written
// since the last. Their retries return as a later burst begins, so at the very front they would collide again.
func (q *Slots) enqueue(s *Slot) *list.Element {
	if !s.wasHeld || q.waiting.Len() <= q.limit/2 {
		return q.waiting.PushBack(s)
	}

	next := q.waiting.Front()
	for range q.limit / 2 {
		next = next.Next()
	}
	return q.waiting.InsertBefore(s, next)
}

// dispatch gives the free slots to waiting writes, and turns away those that can't finish.
func (q *Slots) dispatch() {
	for q.hasRoom() && q.waiting.Len() > 0 {
		next := q.waiting.Front()
		overtakes := q.newestFirst > 0 && !next.Value.(*Slot).wasHeld
		if overtakes {
			next = q.waiting.Back()
			q.newestFirst--
		}

		s := q.waiting.Remove(next).(*Slot)
		s.tooLate = !s.hasTime(time.Since(s.queued))
		if !s.tooLate {
			if !s.wasHeld {
				s.wasOldest = !overtakes
			}
			s.take()
		}
		close(s.decided)
	}

	if q.waiting.Len() == 0 {
		q.newestFirst = 0
	}
	if q.held == 0 {
		q.roundTrip = roundTrip{}
	}
}

// Slot is one write's claim on [Slots]. It is not safe for concurrent use.
type Slot struct {
	q     *Slots
	trips int

	queued, deadline time.Time
	decided          chan struct{} // closed when dispatch takes it from the queue

	held, wasHeld bool
	wasOldest     bool // it got its first slot at the front of the queue
	tooLate       bool
}

// Acquire waits for the slot, unless it is held. A write that has held it before waits near the front of the queue.
//
// If a write has had to wait or tries again, and its deadline is too near, the error matches context.DeadlineExceeded.
func (s *Slot) Acquire(ctx context.Context) error {
	q := s.q
	q.mu.Lock()
	defer q.mu.Unlock()
	s.deadline, _ = ctx.Deadline()
	s.tooLate = false

	switch {
	case s.held:
		s.tooLate = !s.hasTime(0)
	case q.hasRoom():
		s.take()
	default:
		s.wait(ctx)
		if err := ctx.Err(); err != nil {
			return err
		}
	}

	if s.tooLate {
		return errTooLate
	}
	return nil
}

// wait queues until dispatch has decided or ctx has ended. It releases the mutex meanwhile.
func (s *Slot) wait(ctx context.Context) {
	q := s.q
	s.queued = time.Now()
	s.decided = make(chan struct{})
	place := q.enqueue(s)

	q.mu.Unlock()
	select {
	case <-s.decided:
	case <-ctx.Done():
	}
	q.mu.Lock()
	q.waiting.Remove(place) // does nothing if dispatch has removed it
}

func (s *Slot) take() {
	s.held = true
	s.wasHeld = true
	s.q.held++
}

// hasTime reports whether the write can finish with half a round trip to spare. On a quick link that is less than the
// jitter, so it must also have a small part of the time that it has waited.
func (s *Slot) hasTime(waited time.Duration) bool {
	trip := s.q.roundTrip.estimate()
	needs := max(time.Duration(s.trips)*trip+trip/2, waited/20)
	return s.deadline.IsZero() || time.Until(s.deadline) >= needs
}

// Held reports whether the write holds its slot.
func (s *Slot) Held() bool { return s.held }

// Answered records the round trip of a request that has just been answered, if the slot is held.
func (s *Slot) Answered(sent time.Time) {
	if !s.held {
		return
	}

	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	s.q.roundTrip.add(Since(sent))
}

// Release frees the slot if it is held. The write may acquire it again.
func (s *Slot) Release() {
	if !s.held {
		return
	}

	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	s.held = false
	s.q.held--
	s.q.dispatch()
}

// Finish releases the slot for good. If ctx has ended, the write counts as having wasted it.
func (s *Slot) Finish(ctx context.Context) {
	defer s.Release()
	gaveUp := s.tooLate || ctx.Err() != nil
	if !s.wasOldest || !gaveUp {
		return
	}

	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	s.q.newestFirst = min(s.q.newestFirst+newestPerWaste, newestPerWaste*s.q.waiting.Len())
}

// roundTrip has the quickest request of each of the last two rounds. A round is the requests that were in flight
// together. A single stall delays all of those, and says nothing about the next.
type roundTrip struct {
	previous, current time.Duration
	firstReply        time.Time // of the current round
}

func (r *roundTrip) add(request Span) {
	took := request.Ended.Sub(request.Began)
	if request.Began.Before(r.firstReply) {
		r.current = min(r.current, took)
		return
	}
	*r = roundTrip{previous: r.current, current: took, firstReply: request.Ended}
}

// estimate returns 0 until there have been two rounds.
func (r *roundTrip) estimate() time.Duration { return min(r.previous, r.current) }
