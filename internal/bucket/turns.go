package bucket

import (
	"context"
	"slices"
	"sync"
	"time"
)

// This file lets the callers of Mutate in one process take turns on a key, so that they don't fail each other.
//
// A lock around each call would be simpler. But a function that is slow would hold up all other callers, one that
// writes its own row would wait for itself, and callers that decline to write would queue for nothing. So a caller
// first runs its function without a turn, and asks for one only to write. And a turn is no lock: the write is
// conditional anyway, so a caller that waits may pass the turn on if its holder takes too long.

const (
	// A caller waits for the holder's function for leastPatience, or slowerBy times as long as its own has taken.
	leastPatience, slowerBy = 50 * time.Millisecond, 4
	// requestPatience is how long it waits for the holder's requests, whose reply may be lost.
	requestPatience = 2 * time.Second
)

// Turns has the queues of a bucket's keys. The zero value is ready, and it is safe for concurrent use.
type Turns struct {
	mu     sync.Mutex
	queues map[string]*queue
}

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
}

// Caller is one call of Mutate. It is not safe for concurrent use.
type Caller struct {
	t     *Turns
	key   string
	q     *queue
	turns uint64        // the queue's count when the caller last had a turn, or joined
	took  time.Duration // its last function
	given chan struct{} // closed when it gets the turn

	// calling is true while its function runs, and since is when that last changed. t.mu guards both.
	calling bool
	since   time.Time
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
	return &Caller{t: t, key: key, q: q, turns: q.turns}
}

// Call runs the caller's function.
func (c *Caller) Call(f func()) {
	began := c.mark(true)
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
// or last had it, so that the key must be read again.
func (c *Caller) Take(ctx context.Context) (stale bool, err error) {
	if !c.enqueue() {
		patience := max(leastPatience, slowerBy*c.took)
		check := time.NewTicker(min(patience, requestPatience))
		defer check.Stop()
		for given := false; !given; {
			select {
			case <-c.given:
				given = true
			case <-check.C:
				c.passOnIfSlow(patience)
			case <-ctx.Done():
				return false, ctx.Err()
			}
		}
	}
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	stale, c.turns = c.turns != c.q.turns, c.q.turns
	return stale, nil
}

// enqueue puts the caller in line, and reports whether it has the turn.
func (c *Caller) enqueue() bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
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
	}
	if time.Since(holder.since) >= patience {
		c.q.remove(holder)
	}
}

// Leave gives up the caller's turn or its place in line. It may be called more than once.
func (c *Caller) Leave() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if c.q == nil {
		return
	}
	c.q.remove(c)
	if c.q.callers--; c.q.callers == 0 {
		delete(c.t.queues, c.key)
	}
	c.q = nil
}

func (q *queue) remove(c *Caller) {
	at := slices.Index(q.line, c)
	if at < 0 {
		return
	}
	q.line = slices.Delete(q.line, at, at+1)
	if at > 0 {
		return
	}
	q.turns++
	if len(q.line) > 0 {
		q.line[0].since = time.Now()
		close(q.line[0].given)
	}
}
