package bucket

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file lets the callers of Mutate in one process take turns on a key, so that they don't fail each other.
//
// A lock around each call would be simpler. But a function that is slow would hold up all other callers, one that
// writes its own row would wait for itself, and callers that decline to write would queue for nothing. So a caller
// first runs its function without a turn, and asks for one only to write. And a turn is no lock: the write is
// conditional anyway, so a caller that waits may pass the turn on if its holder takes too long.
//
// A caller that has written the key hands the entry to the next one, so that a turn takes one round trip.

const (
	// A caller waits for the holder's function for leastPatience, or slowerBy times as long as its own has taken.
	leastPatience, slowerBy = 50 * time.Millisecond, 4
	// requestPatience is how long it waits for the holder's requests, whose reply may be lost.
	requestPatience = 2 * time.Second
	// longestRun limits the writes that follow each other without a read. Another process needs a round trip between
	// its read and its write, so it can only win in the gap that a read leaves.
	longestRun = 10
	// sharedFor is how long every turn reads after another process has written the key.
	sharedFor = 10 * time.Second
)

// Written passes a stored entry to the next caller, which can then skip its read. The entry is stale if another
// process has written the key since. Callers must not modify it.
type Written struct {
	// Entry has the key, value, content type and version.
	Entry kv.Entry
	// Log identifies the stream that stored the entry, since a re-created bucket reuses revisions. It is comparable.
	Log any
	// Run counts the writes since the key was read, including this one.
	Run int
}

// Turns has the queues of a bucket's keys. The zero value is ready, and it is safe for concurrent use.
type Turns struct {
	mu     sync.Mutex
	queues map[string]*queue

	awaitsLost atomic.Bool
}

// AwaitLostReplies lets a holder keep its turn through an election, since the bucket repeats a write whose reply is
// lost. If other callers changed the key meanwhile, that write's outcome would be unknown.
func (t *Turns) AwaitLostReplies() { t.awaitsLost.Store(true) }

// TurnsOwner is embedded by a bucket. It lets [TurnsOf] find its queues, without a method that users would see.
type TurnsOwner struct{ queues Turns }

func (o *TurnsOwner) turns() *Turns { return &o.queues }

// TurnsOf returns the queues of a bucket, or new ones if it has none.
func TurnsOf(bucket any) *Turns {
	if owner, ok := bucket.(interface{ turns() *Turns }); ok {
		return owner.turns()
	}
	return new(Turns)
}

// queue has the callers of one key.
type queue struct {
	callers int
	// line begins with the holder of the turn. turns counts those that have ended.
	line  []*Caller
	turns uint64
	// written is what the last turn has handed on, or nil.
	written *Written
	// lastWrite is how long the latest acknowledged write took. pace is the quicker of that and the request before it,
	// since a single stall says nothing about the next write.
	lastWrite, pace time.Duration
	// lostAt is when a caller last lost a race.
	lostAt time.Time
	// newestFirst is the number of turns that go to the end of the line next. See newestPerWaste.
	newestFirst int
}

// Caller is one call of Mutate, or one key of a transaction. It is not safe for concurrent use.
type Caller struct {
	t      *Turns
	key    string
	q      *queue
	turns  uint64        // the queue's count when the caller last had a turn, or joined
	began  time.Time     // when it joined
	called bool          // its function has run
	read   time.Duration // its first read
	took   time.Duration // its last function
	given  chan struct{} // closed when it gets the turn

	// calling is true while its function runs, and since is when that last changed. t.mu guards both.
	calling bool
	since   time.Time
	// ctx is that of its last Take, and wasOldest is true if it got the turn at the front of the line.
	// t.mu guards both.
	ctx       context.Context
	wasOldest bool
}

// Join adds a caller for a key, before it reads the key. Call [Caller.Leave] when it is done.
func (t *Turns) Join(key string) *Caller {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queues[key]
	if q == nil {
		if t.queues == nil {
			t.queues = map[string]*queue{}
		}
		q = new(queue)
		t.queues[key] = q
	}
	q.callers++
	return &Caller{t: t, key: key, q: q, turns: q.turns, began: time.Now()}
}

// Call runs the caller's function.
func (c *Caller) Call(f func()) {
	began := c.mark(true)
	if !c.called {
		c.called, c.read = true, began.Sub(c.began)
	}
	defer func() { c.took = c.mark(false).Sub(began) }()
	f()
}

func (c *Caller) mark(calling bool) time.Time {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	c.calling, c.since = calling, time.Now()
	return c.since
}

// Take waits for the turn, unless the caller has it. stale is true if another caller has had one since this one joined
// or last had it. The caller must then use written, or read the key again if that is nil.
//
// A caller that has had to wait gets an error if its deadline is too near. Otherwise, under overload, each turn would
// go to a caller whose deadline ends during its write.
func (c *Caller) Take(ctx context.Context) (written *Written, stale bool, err error) {
	queued, waits := time.Now(), !c.enqueue(ctx)
	if waits {
		err = c.await(ctx)
	}
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if deadline, ok := ctx.Deadline(); ok && waits && err == nil && time.Until(deadline) < c.needs(queued, deadline) {
		err = errTooLate
	}
	if err != nil {
		c.q.remove(c, c.q.written)
		return nil, false, err
	}
	if stale, c.turns = c.turns != c.q.turns, c.q.turns; stale {
		written = c.q.written
	}
	return written, stale, nil
}

// hasTurn reports whether the caller has taken the turn, and nobody has passed it on.
func (c *Caller) hasTurn() bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	return slices.Index(c.q.line, c) == 0
}

// await returns when the caller has got the turn, or ctx has ended.
func (c *Caller) await(ctx context.Context) error {
	patience := max(leastPatience, slowerBy*c.took)
	check := time.NewTicker(min(patience, requestPatience))
	defer check.Stop()
	for {
		select {
		case <-c.given:
			return ctx.Err()
		case <-check.C:
			c.passOnIfSlow(patience)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// needs returns the time that the caller must have left at the start of its turn. That is enough for its function and a
// few slow requests, but between a tenth and a half of what it had when it queued, unless quick requests need more.
func (c *Caller) needs(queued, deadline time.Time) time.Duration {
	had := deadline.Sub(queued)
	ample, least := c.took*5/4+slowerBy*cmp.Or(c.q.pace, c.read), min(c.read, c.q.pace)*5/4
	if c.q.written == nil { // it must read as well
		least *= 2
	}
	return max(min(ample, had/2), had/10, least)
}

// Lost records that another writer has changed the key, so that the turns leave it more gaps.
func (c *Caller) Lost() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	c.q.lostAt = time.Now()
}

// Pass ends the caller's turn. written is its own write, or what Take has returned if it has sent nothing.
func (c *Caller) Pass(written *Written) {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if written != nil && written != c.q.written {
		took := time.Since(c.since)
		c.q.lastWrite, c.q.pace = took, min(took, cmp.Or(c.q.lastWrite, c.read))
	}
	isShared := time.Since(c.q.lostAt) < sharedFor
	endsRun := written != nil && written.Run >= longestRun
	if isShared || endsRun {
		written = nil
	}
	c.q.remove(c, written)
}

// enqueue puts the caller in line, and reports whether it has the turn.
func (c *Caller) enqueue(ctx context.Context) bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	c.ctx = ctx
	if !slices.Contains(c.q.line, c) {
		c.q.line, c.given, c.since = append(c.q.line, c), make(chan struct{}), time.Now()
	}
	return c.q.line[0] == c
}

// passOnIfSlow ends the holder's turn if that takes too long.
func (c *Caller) passOnIfSlow(patience time.Duration) {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if slices.Index(c.q.line, c) <= 0 { // it has got the turn meanwhile
		return
	}
	holder := c.q.line[0]
	if !holder.calling {
		patience = requestPatience
		if c.t.awaitsLost.Load() {
			patience += ElectionWait
		}
	}
	if time.Since(holder.since) >= patience {
		c.q.remove(holder, nil)
	}
}

// Leave gives up the caller's turn or its place in line, and hands nothing on. It may be called more than once.
func (c *Caller) Leave() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if c.q == nil {
		return
	}
	c.q.remove(c, nil)
	if c.q.callers--; c.q.callers == 0 {
		delete(c.t.queues, c.key)
	}
	c.q = nil
}

// remove takes c out of the line. If it had the turn, the next caller gets that, with written.
func (q *queue) remove(c *Caller, written *Written) {
	at := slices.Index(q.line, c)
	if at < 0 {
		return
	}
	q.line = slices.Delete(q.line, at, at+1)
	if at > 0 {
		return
	}
	q.turns++
	q.written = written
	if c.wasOldest && c.ctx.Err() != nil {
		q.newestFirst = newestPerWaste
	}
	q.giveTurn()
}

// giveTurn gives the turn to the caller that has waited longest, unless such a caller has just wasted it.
func (q *queue) giveTurn() {
	if len(q.line) == 0 {
		q.newestFirst = 0
		return
	}

	overtakes := q.newestFirst > 0
	if overtakes {
		q.newestFirst--
		last := len(q.line) - 1
		q.line = slices.Insert(q.line[:last], 0, q.line[last])
	}

	next := q.line[0]
	next.wasOldest = !overtakes
	next.since = time.Now()
	close(next.given)
}
