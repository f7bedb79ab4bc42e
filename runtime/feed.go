package fold

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// feed passes a table's committed events to its watchers and reconcilers.
type feed struct {
	mu      sync.Mutex
	subs    map[*subscription]struct{}
	n       atomic.Int32 // len(subs)
	olds    atomic.Int32 // of them, how many want old values
	stopped bool
	err     error

	fold        atomic.Pointer[Fold] // nil until it has begun
	reconcilers reconcile.Group
}

type feedItem struct {
	u         kv.Update // with the op of the event
	old       *oldRow
	hydrating bool
	rewound   bool // its revision can't be compared with the one at which the watch began
}

// subscription is one watcher's queue.
type subscription struct {
	prefixes []string // of NATS keys; empty is all
	old      bool
	limit    int
	table    string

	// A reconciler has an inbox in place of the queue. It gets the keys of the events that change a row.
	inbox      *reconcile.Inbox
	changesRow func(Op) bool

	mu    sync.Mutex
	queue []feedItem
	end   error
	ended bool
	wake  chan struct{}

	// Guarded by feed.mu.
	cursor  uint64
	rewound bool // the cursor has gone back, since the fold adopted another log
}

func (f *feed) active() bool { return f.n.Load() > 0 }

func (f *feed) wantsOld() bool { return f.olds.Load() > 0 }

func (f *feed) add(s *subscription) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		s.finish(f.err)
		return
	}
	if f.subs == nil {
		f.subs = map[*subscription]struct{}{}
	}
	f.subs[s] = struct{}{}
	f.n.Add(1)
	if s.old {
		f.olds.Add(1)
	}
}

func (f *feed) remove(s *subscription) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := f.subs[s]; !ok {
		return
	}
	delete(f.subs, s)
	f.n.Add(-1)
	if s.old {
		f.olds.Add(-1)
	}
}

// stop ends all current and future watchers.
func (f *feed) stop(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopped, f.err = true, err
	for s := range f.subs {
		s.finish(err)
	}
}

// committed records the cursor of a commit, before its events are published.
func (f *feed) committed(cursor uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.subs {
		s.cursor, s.rewound = cursor, s.rewound || cursor < s.cursor
	}
}

func (f *feed) publish(updates []kv.Update, events []rowEvent, hydrating bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.subs {
		if s.inbox != nil {
			s.pushKeys(updates, events)
		} else {
			s.push(updates, events, hydrating)
		}
	}
}

func (s *subscription) pushKeys(updates []kv.Update, events []rowEvent) {
	for _, e := range events {
		if e.op == OpPut {
			s.inbox.Add(updates[e.at].Key, reconcile.Put)
		} else if s.changesRow(e.op) {
			s.inbox.Add(updates[e.at].Key, reconcile.Removed)
		}
	}
}

func (s *subscription) push(updates []kv.Update, events []rowEvent, hydrating bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return
	}
	for _, e := range events {
		u := &updates[e.at]
		if !s.wants(u.Key) {
			continue
		}
		if len(s.queue) >= s.limit {
			s.end, s.ended = &LaggedError{Table: s.table, Buffer: s.limit}, true
			break
		}
		it := feedItem{u: *u, hydrating: hydrating, rewound: s.rewound}
		it.u.Op = e.op
		if s.old {
			it.old = e.old
		}
		s.queue = append(s.queue, it)
	}
	s.signal()
}

func (s *subscription) wants(key string) bool {
	if len(s.prefixes) == 0 {
		return true
	}
	for _, p := range s.prefixes {
		if strings.HasPrefix(key, p) {
			return true
		}
	}
	return false
}

func (s *subscription) finish(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.end, s.ended = err, true
	}
	s.signal()
}

// cause returns err, or the reason that the watch ended if err only says that the store has been closed since.
func (s *subscription) cause(err error) error {
	if !errors.Is(err, store.ErrClosed) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.end, err)
}

func (s *subscription) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// next waits for queued items and returns them. Once the queue is drained, it returns the error that ended the watch.
func (s *subscription) next(ctx context.Context, into []feedItem) ([]feedItem, error) {
	for {
		if err := ctx.Err(); err != nil {
			return into, err
		}
		s.mu.Lock()
		into, s.queue = s.queue, into[:0]
		ended, end := s.ended, s.end
		s.mu.Unlock()
		switch {
		case len(into) > 0:
			return into, nil
		case ended:
			return into, end
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return into, ctx.Err()
		}
	}
}
