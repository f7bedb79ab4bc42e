package runtime

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// This file decides when a watcher is too slow. The number of its events alone can't tell, since a fold that catches up
// commits many at once. So a commit is queued whole, and the next one waits a little for a watcher that has no room.

const (
	// A watcher that is more than its buffer behind has room up to backlogFull bytes. It then needs to get down to
	// backlogEased, which a slow one fails to do. Otherwise that one would set the pace of all commits.
	backlogFull  = 16 << 20
	backlogEased = 12 << 20
	// itemBytes is about the memory of a queued event, without its key and values.
	itemBytes = 160

	// watchStall is how long a watcher may stay at one event once its buffer has filled meanwhile.
	watchStall = time.Second
	// longestWatchWait limits the wait of one commit.
	longestWatchWait = 3 * time.Second
	// The commits of a table may wait for watchCredit in all. It comes back at one part in watchShare of the time.
	watchCredit = 10 * time.Second
	watchShare  = 10

	watchPoll = time.Millisecond
)

// backlog measures what a watcher has not yet taken.
type backlog struct {
	events, bytes atomic.Int64
	steps         atomic.Uint64 // grows with each event or initial row that the watcher takes

	// Guarded by feed.mu.
	seenSteps uint64
	movedAt   time.Time // when the watcher was last seen to move, or to have nothing to take
	arrived   int       // events since then
	arrivals  int       // the groups in which they came
	lags      bool      // its next event ends the watch
}

func (it *feedItem) size() int64 {
	n := itemBytes + len(it.u.Key) + len(it.u.Value)
	if it.old != nil {
		n += itemBytes + len(it.old.row.Value)
	}
	return int64(n)
}

func (b *backlog) queued(it *feedItem) {
	if b.events.Add(1) == 1 {
		b.moved(time.Now())
	}
	b.arrived++
	b.bytes.Add(it.size())
}

func (b *backlog) moved(now time.Time) { b.movedAt, b.arrived, b.arrivals = now, 0, 0 }

func (b *backlog) took(it *feedItem) {
	b.steps.Add(1)
	b.events.Add(-1)
	b.bytes.Add(-it.size())
}

// judge reports whether the next commit should wait for the watcher, which is full from a number of bytes on. It sets
// s.lags if the watcher is too slow, or is full and the commit may not wait.
func (s *subscription) judge(now time.Time, fullAt int64, mayWait, catchingUp bool) (wait bool) {
	events := s.events.Load()
	if steps := s.steps.Load(); steps != s.seenSteps || events == 0 {
		s.seenSteps = steps
		s.moved(now)
	}
	if catchingUp { // the watcher may be waiting for a write of its own, which comes after the backlog
		s.arrived, s.arrivals = 0, 0
	}
	stalled := now.Sub(s.movedAt) >= watchStall
	full := events >= int64(s.limit) && s.bytes.Load() >= fullAt
	s.lags = s.arrivals >= s.limit || s.arrived >= s.limit && stalled || full && (stalled || !mayWait || s.lags)
	return full && !s.lags
}

// judge calls judge for each watcher that has not ended, and reports whether to wait for any.
func (f *feed) judge(fullAt int64, mayWait bool) (wait bool) {
	now, status := time.Now(), f.fold.Load().follower.Status()
	catchingUp := status.CatchingUp || status.Phase == machine.PhaseRepairing ||
		!status.BehindSince.IsZero() && now.Sub(status.BehindSince) >= watchStall/2
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.subs {
		if s.inbox == nil && !s.hasEnded() && s.judge(now, fullAt, mayWait, catchingUp) {
			wait = true
		}
	}
	return wait
}

func (s *subscription) hasEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// waitCredit limits how long the commits of a table wait for its watchers. It belongs to the follower's worker.
type waitCredit struct {
	used time.Duration
	at   time.Time
}

// left returns how long a commit may wait from now on.
func (c *waitCredit) left(now time.Time) time.Duration {
	c.used, c.at = max(c.used-now.Sub(c.at)/watchShare, 0), now
	return watchCredit - c.used
}

// awaitRoom waits for at most limit, until each watcher has room for a commit or lags. It returns the time it took.
func (f *feed) awaitRoom(ctx context.Context, limit time.Duration) time.Duration {
	if !f.active() || !f.judge(backlogFull, true) {
		return 0
	}
	began := time.Now()
	limit = min(limit, f.credit.left(began))
	for f.judge(backlogEased, time.Since(began) < limit && ctx.Err() == nil) {
		_ = backoff.Sleep(ctx, watchPoll) // the loop checks ctx
	}
	waited := time.Since(began)
	f.credit.used += waited
	return waited
}

// awaitWatchers is called before each commit.
func (k *tableSink) awaitWatchers(ctx context.Context) {
	limit := longestWatchWait
	for _, t := range k.tables {
		limit -= t.feed.awaitRoom(ctx, limit)
	}
}
