// Package catchup lets the folds of one memory budget catch up a few at a time, since each has megabytes of updates in flight
// meanwhile. docs/adr/stores.md gives the reasons.
//
// A fold waits only for folds with a backlog of about its own size, and only while they make progress.
package catchup

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MinBacklog sets how many updates a fold must be behind before Join queues it.
	MinBacklog = 512
	// minTurns leaves a turn for the others while one fold is stuck.
	minTurns = 2
	// A turn is lost after a period in which its fold received nothing, or its whole lane less than minBytes. An update counts
	// as its size plus updateBytes.
	period      = 2 * time.Second
	minBytes    = 2 << 20
	updateBytes = 256
)

// Queue hands out turns. The zero value has two for each size of backlog. It is safe for concurrent use.
type Queue struct {
	mu    sync.Mutex
	turns int
	lanes [64/3 + 1]lane // the backlogs of a lane differ by less than a factor of 8
}

type lane struct {
	held     int
	received atomic.Int64 // bytes so far, also of folds that have lost their turn
	// extra turns are added while the lane is slow, so that n stuck folds are passed in about log2(n) periods.
	extra   int
	waiting []*Turn // oldest first
}

// SetTurns sets the number of turns for each size of backlog. There are at least two.
func (q *Queue) SetTurns(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turns = n
}

// A Turn tracks one fold from Join to End. The fold may catch up once Wait returns. Received and End do nothing on a nil Turn.
type Turn struct {
	q     *Queue
	lane  *lane
	begun chan struct{}
	moved atomic.Bool // the fold has received something in this period

	// Guarded by q.mu.
	timer  *time.Timer // not nil while the turn is held
	before int64       // lane.received at the start of this period
}

// Join queues a fold that is backlog updates behind, or returns nil if it needs no turn. The caller must call End.
func (q *Queue) Join(backlog uint64) *Turn {
	if backlog < MinBacklog {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	t := &Turn{q: q, lane: &q.lanes[(bits.Len64(backlog)-1)/3], begun: make(chan struct{})}
	t.lane.waiting = append(t.lane.waiting, t)
	q.dispatch(t.lane)
	return t
}

func (q *Queue) dispatch(l *lane) {
	for len(l.waiting) > 0 && l.held < max(q.turns, minTurns)+l.extra {
		t := l.waiting[0]
		l.waiting = slices.Delete(l.waiting, 0, 1)
		l.held++
		t.timer, t.before = time.AfterFunc(period, t.check), l.received.Load()
		close(t.begun)
	}
	if len(l.waiting) == 0 {
		l.extra = 0
	}
}

// Begun reports whether Wait would return at once.
func (t *Turn) Begun() bool {
	select {
	case <-t.begun:
		return true
	default:
		return false
	}
}

// Wait blocks until the turn begins or ctx ends.
func (t *Turn) Wait(ctx context.Context) error {
	select {
	case <-t.begun:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Received records progress.
func (t *Turn) Received(updates, bytes int) {
	if t != nil && updates > 0 {
		t.moved.Store(true)
		t.lane.received.Add(int64(updates)*updateBytes + int64(bytes))
	}
}

// check takes the turn from a fold that is stuck, or in a slow lane. That fold goes on without one. A fold's own speed says
// little: on a busy machine it falls with each fold that is let in.
func (t *Turn) check() {
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	switch received := t.lane.received.Load(); {
	case t.timer == nil:
	case received-t.before < minBytes:
		t.lane.extra++
		t.release()
	case !t.moved.Swap(false):
		t.release()
	default:
		t.before = received
		t.timer.Reset(period)
	}
}

// End gives up the turn, or the place in the queue. It may be called more than once.
func (t *Turn) End() {
	if t == nil {
		return
	}
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	if t.timer == nil {
		t.lane.waiting = slices.DeleteFunc(t.lane.waiting, func(w *Turn) bool { return w == t })
		return
	}
	t.lane.extra = max(t.lane.extra-1, 0)
	t.release()
}

func (t *Turn) release() {
	t.timer.Stop()
	t.timer = nil
	t.lane.held--
	t.q.dispatch(t.lane)
}
