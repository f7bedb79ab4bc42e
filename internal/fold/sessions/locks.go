package sessions

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// A node that has used a lock for longestRun without a break waits for yieldTime before its next claim. That is
	// long enough for the waiters on other nodes to wake and claim it.
	longestRun, yieldTime = 250 * time.Millisecond, 25 * time.Millisecond

	// One look at the heartbeat bucket's size allows new keys of roomGrant bytes, for grantLife.
	roomGrant, grantLife = 16 << 10, time.Second
	// lockBytes is about the size of a lock's message without its key.
	lockBytes = 200
	// In a crowded bucket a node looks again after crowdedPoll, and reports it after crowdedWait.
	crowdedPoll, crowdedWait = 100 * time.Millisecond, 3 * releasedLife
)

// Locks has what the locks of one node share. Its calls for one name take turns, so only one of them sends requests.
// The zero value is ready, and it is safe for concurrent use.
type Locks struct {
	mu     sync.Mutex
	queues map[string]*queue
	beats  kv.Bucket // nil until it is open

	// opening is held while a call opens beats. measuring guards room and measured.
	opening, measuring turnstile
	room               int
	measured           time.Time

	removalDenied atomic.Bool
	holders       holders
}

// turnstile is a mutex whose waiters pass in order, and can give up.
type turnstile chan struct{}

func (t turnstile) enter(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t turnstile) tryEnter() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

func (t turnstile) leave() { <-t }

// queue has a node's calls for one name. It is forgotten once it has had none for yieldTime.
type queue struct {
	turn turnstile
	// Locks.mu guards calls and forget.
	calls  int
	forget *time.Timer

	// These belong to the call whose turn it is. token is that of the last holder, and runBegan is when the first
	// holder since the last break got the lock.
	token    string
	runBegan time.Time
	// whenIdle, if not nil, is called when the queue is forgotten.
	whenIdle func()
}

// Turn is a call's right to campaign for a lock. It is for one goroutine.
type Turn struct {
	// Replaced is true once a heartbeat or the release has found that the key is no longer the holder's.
	// Read it after Term.Resign.
	Replaced bool

	locks *Locks
	name  string
	queue *queue
	try   bool
}

// Enter waits until the node's earlier calls for the name have left. With try it returns an [ErrTaken] instead.
func (l *Locks) Enter(ctx context.Context, name string, try bool) (*Turn, error) {
	t := &Turn{locks: l, name: name, queue: l.join(name), try: try}
	var err error
	if !try {
		err = t.queue.turn.enter(ctx)
	} else if !t.queue.turn.tryEnter() {
		err = errHeldHere
	}
	if err != nil {
		l.part(name, t.queue)
		return nil, err
	}

	if began := t.queue.runBegan; !began.IsZero() && time.Since(began) >= longestRun {
		t.queue.runBegan = time.Time{}
		_ = backoff.Sleep(ctx, yieldTime) // the campaign checks ctx
	}
	return t, nil
}

func (l *Locks) join(name string) *queue {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queues == nil {
		l.queues, l.opening, l.measuring = map[string]*queue{}, make(turnstile, 1), make(turnstile, 1)
	}
	q := l.queues[name]
	if q == nil {
		q = &queue{turn: make(turnstile, 1)}
		l.queues[name] = q
	}
	if q.forget != nil {
		q.forget.Stop()
	}
	q.calls++
	return q
}

func (l *Locks) part(name string, q *queue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if q.calls--; q.calls > 0 {
		return
	}
	q.forget = time.AfterFunc(yieldTime, func() {
		if l.forgetIdle(name, q) && q.whenIdle != nil {
			q.whenIdle()
		}
	})
}

// forgetIdle reports whether it has removed the queue, which it does unless a call has joined it.
func (l *Locks) forgetIdle(name string, q *queue) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	isIdle := q.calls == 0 && l.queues[name] == q
	if isIdle {
		delete(l.queues, name)
	}
	return isIdle
}

// LastToken returns the token of the node's previous holder, whose work is over, or "".
func (t *Turn) LastToken() string { return t.queue.token }

// Holds records that the call has got the lock.
func (t *Turn) Holds(term *elect.Term) {
	t.queue.token = term.Token()
	if t.queue.runBegan.IsZero() {
		t.queue.runBegan = time.Now()
	}
}

// Leave ends the turn. The call must have resigned.
func (t *Turn) Leave() {
	t.queue.turn.leave()
	t.locks.part(t.name, t.queue)
}

// opened returns the heartbeat bucket, or nil if it is not open.
func (l *Locks) opened() kv.Bucket {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.beats
}

// do calls f with the heartbeat bucket of rows. If that was deleted, it creates it and calls f once more.
func (l *Locks) do(ctx context.Context, rows Bucket, f func(kv.Bucket) error) error {
	for attempt := 0; ; attempt++ {
		beats, err := l.open(ctx, rows)
		if err != nil {
			return err
		}
		if err = f(beats); !errors.Is(err, kv.ErrBucketNotFound) || attempt == 1 {
			return err
		}
		l.setOpened(nil)
	}
}

func (l *Locks) setOpened(beats kv.Bucket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beats = beats
}

func (l *Locks) open(ctx context.Context, rows Bucket) (kv.Bucket, error) {
	if beats := l.opened(); beats != nil {
		return beats, nil
	}
	if err := l.opening.enter(ctx); err != nil {
		return nil, err
	}
	defer l.opening.leave()
	h := heartbeats{of: rows, create: true, open: l.opened()}
	if h.open == nil {
		if err := checkOrigin(ctx, rows, "lock"); err != nil {
			return nil, err
		}
	}
	err := h.do(ctx, func(beats kv.Bucket) error {
		l.setOpened(beats)
		return nil
	})
	return h.open, err
}

// awaitRoom returns nil once the bucket has room for a new key. In a burst of names, that takes until the keys of
// released locks have expired.
func (l *Locks) awaitRoom(ctx context.Context, b kv.Bucket, key string) error {
	server, ok := b.(LockBucket)
	if !ok {
		return nil
	}
	giveUp := time.Now().Add(crowdedWait)
	if err := l.measuring.enter(ctx); err != nil {
		return err
	}
	defer l.measuring.leave()
	for l.room <= 0 || time.Since(l.measured) > grantLife {
		err := server.RoomForLocks(ctx)
		if err == nil {
			l.room, l.measured = roomGrant, time.Now()
		} else if !isFull(err) || time.Now().After(giveUp) || backoff.Sleep(ctx, crowdedPoll) != nil {
			return err
		}
	}
	l.room -= lockBytes + len(key)
	return nil
}
