package follower

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file uses the earliest deadline of the store's rows. Before that time, neither a start nor Sync looks for
// expired rows.

// ServerTime estimates the time of the log's server from the latest reading.
func (f *Follower) ServerTime() time.Time { return f.log.latest.Load().serverTime() }

// serverTime is early by the latency of the reading.
func (r *reading) serverTime() time.Time {
	if r.info.ServerTime.IsZero() {
		return time.Now()
	}
	return r.info.ServerTime.Add(time.Since(r.at))
}

// HasTTLs reports whether the store has or had a row with a TTL.
func (f *Follower) HasTTLs() bool { return f.sweeper != nil && f.sweeper.hasTTLs.Load() }

// noteTTLs is called after the load and after each commit.
func (f *Follower) noteTTLs() {
	if f.sweeper != nil && f.notes.hasTTLs {
		f.sweeper.hasTTLs.Store(true)
		f.sweeper.need()
	}
}

// endingRows returns layout.NextDeadline.Rows.
func endingRows(cfg *Config) uint64 {
	return xxhash.Sum64String(cfg.EndingTables + "\n" + cfg.Scope.String())
}

// loadNextDeadline passes the store's record to the sweeper.
func (f *Follower) loadNextDeadline() error {
	s := f.sweeper
	if s == nil || !s.rows.onlyEnding {
		return nil
	}
	if !f.notes.hasTTLs {
		s.rows.StartAt(math.MaxInt64)
		return nil
	}

	next, err := layout.ReadNextDeadline(f.cfg.Store)
	if next.UnixNano != 0 && next.Rows == s.endingRows && next.Cursor == f.cfg.Store.Cursor().Revision() {
		s.rows.StartAt(next.UnixNano)
	}
	return err
}

// appendNextDeadline appends the record for a commit of some updates. It belongs to the worker.
func (f *Follower) appendNextDeadline(ops []store.Op, updates []kv.Update, cursor kv.Cursor) []store.Op {
	s := f.sweeper
	if s == nil || !f.notes.hasTTLs {
		return ops
	}

	next := layout.NextDeadline{Cursor: cursor.Revision(), Rows: s.endingRows}
	if s.rows.onlyEnding {
		next.UnixNano = s.rows.Floor()
	}
	for i := range updates {
		if deadline := updates[i].Deadline(); deadline != 0 && updates[i].Op == kv.OpPut {
			next.UnixNano = min(next.UnixNano, deadline)
		}
	}
	return append(ops, store.Op{Key: store.MetaKey(layout.MetaNextDeadline), Value: next.Record()})
}

// clockSlack allows for the error of ServerTime.
const clockSlack = time.Second

// AwaitExpiries blocks until the store has no row whose deadline had passed on the server before the call. It returns
// at once unless a row may be due. A hook must not call it.
func (f *Follower) AwaitExpiries(ctx context.Context) error {
	s, latest := f.sweeper, f.log.latest.Load()
	if s == nil || !s.isNeeded() {
		return nil
	}
	hasDeadlines := s.hasTTLs.Load() || latest.info.Retention.MaxAge > 0
	if !hasDeadlines || s.rows.Floor() > latest.serverTime().Add(clockSlack).UnixNano() {
		return nil
	}

	defer f.SkipWindows(ctx)()
	select {
	case <-s.waiters.join():
		return nil
	case <-f.done:
		return ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sweepWaiters are the callers of AwaitExpiries. They share sweeps.
type sweepWaiters struct {
	// wake has a value while somebody waits.
	wake chan struct{}

	mu sync.Mutex
	// next is for those whose sweep has not begun, or nil. begun has the others.
	next  chan struct{}
	begun []chan struct{}
}

// join returns a channel that is closed after a sweep which begins later.
func (w *sweepWaiters) join() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next == nil {
		w.next = make(chan struct{})
	}
	w.notify()
	return w.next
}

func (w *sweepWaiters) notify() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// serve calls sweep, and releases those who have joined before. After a failure, they wait for the next call.
func (w *sweepWaiters) serve(sweep func() error) error {
	w.mu.Lock()
	if w.next != nil {
		w.begun, w.next = append(w.begun, w.next), nil
	}
	w.mu.Unlock()

	if err := sweep(); err != nil {
		w.notify()
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, done := range w.begun {
		close(done)
	}
	w.begun = nil
	return nil
}

// sweepNow removes the rows that are due, without the grace of an ordinary sweep. It reads the log only if there are
// any.
func (f *Follower) sweepNow(ow *openWatch) error {
	if !f.seemsDue(ow.ctx, f.log.latest.Load(), protocol.ExpiryGrace+clockSlack) {
		return nil
	}
	r, err := f.readLog(ow.ctx)
	if err != nil {
		return err
	}
	return f.sweep(ow, r, protocol.ExpiryGrace)
}

// seemsDue reports whether an ordinary sweep would remove a row some time from now, by the estimate of a reading.
func (f *Follower) seemsDue(ctx context.Context, r *reading, ahead time.Duration) bool {
	guess := seenAt(r.info, r.info.Last)
	guess.Now, guess.TTLs = guess.Now+(time.Since(r.at)+ahead).Nanoseconds(), true
	rows, err := f.sweeper.rows.Gone(ctx, guess, r.info.Retention.MaxAge.Nanoseconds(), 1)
	return len(rows) > 0 || err != nil
}
