package runtime

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// DefaultWatchBuffer is the buffer of a Watch without WithBuffer.
const DefaultWatchBuffer = 4096

// WatchOption configures a Watch.
type WatchOption interface{ applyWatch(*watchOptions) }

type watchOptions struct {
	buffer  int
	old     bool
	initial bool
}

type watchOption func(*watchOptions)

func (f watchOption) applyWatch(o *watchOptions) { f(o) }

// WithOld keeps each row's earlier value for Event.Old, at the cost of a read for each change of the table.
func WithOld() WatchOption { return watchOption(func(o *watchOptions) { o.old = true }) }

// WithInitial first yields the existing rows, as OpPut events with Hydrating set, and then every later change.
func WithInitial() WatchOption { return watchOption(func(o *watchOptions) { o.initial = true }) }

// WithBuffer sets how many events may arrive while the caller stays at one event. The default is DefaultWatchBuffer.
// A caller that keeps taking events may fall 16 MiB behind, and so may any caller while the fold catches up.
func WithBuffer(n int) WatchOption { return watchOption(func(o *watchOptions) { o.buffer = n }) }

// tableWatch holds the arguments of a Watch. It can be run more than once.
type tableWatch struct {
	*view
	watchOptions
	prefixes []string
	err      error // of the first invalid prefix
}

//go:noinline
func (v *view) newWatch(opts []WatchOption) *tableWatch {
	w := &tableWatch{view: v, buffer: DefaultWatchBuffer}
	for _, opt := range opts {
		if opt != nil {
			opt.applyWatch(&w.watchOptions)
		}
	}
	return w
}

//go:noinline
func (w *tableWatch) addPrefix(p rawPrefix) {
	w.prefixes, w.err = append(w.prefixes, p.text), cmp.Or(w.err, p.err)
}

// each yields the events. Unless yield stops it, it ends with an error and an empty event.
func (w *tableWatch) each(ctx context.Context, yield func(*rawEvent, error) bool) {
	err := cmp.Or(w.err, w.t.started(), w.checkOutsideTransaction(ctx))
	if err == nil && w.snap != nil {
		err = errors.New("watch: a table of a snapshot does not change")
	}
	if err != nil {
		yield(&rawEvent{}, err)
		return
	}
	sub := &subscription{table: w.t.Name, prefixes: disjoint(w.prefixes), old: w.old, limit: max(w.buffer, 1), wake: make(chan struct{}, 1)}
	after, more := w.subscribe(sub), true
	defer w.t.feed.remove(sub)
	if w.initial {
		after, more = w.yieldInitial(ctx, sub, yield)
	}
	if more {
		w.yieldFeed(ctx, sub, after, yield)
	}
}

// disjoint leaves out the prefixes that begin with another one of them.
func disjoint(prefixes []string) []string {
	var kept []string
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		if len(kept) == 0 || !strings.HasPrefix(p, kept[len(kept)-1]) {
			kept = append(kept, p)
		}
	}
	return kept
}

// subscribe adds the watcher and returns the committed revision. A watcher that needs old values waits for a commit in
// progress, which may not have kept them.
func (w *tableWatch) subscribe(sub *subscription) (after uint64) {
	if sub.old {
		w.t.count.Commits.Lock()
		defer w.t.count.Commits.Unlock()
	}
	sub.cursor = w.t.store.Cursor().Revision()
	w.t.feed.add(sub)
	return w.t.store.Cursor().Revision()
}

// yieldInitial yields the rows of a snapshot and returns its revision, or false if the watch has ended.
func (w *tableWatch) yieldInitial(ctx context.Context, sub *subscription, yield func(*rawEvent, error) bool) (uint64, bool) {
	logs := w.rowLogs()
	snap, err := w.t.store.Snapshot()
	if err != nil {
		yield(&rawEvent{}, sub.cause(err))
		return 0, false
	}
	defer func() { _ = snap.Close() }()
	prefixes := sub.prefixes
	if len(prefixes) == 0 {
		prefixes = []string{w.t.Schema.Prefix()}
	}
	ev := rawEvent{op: OpPut, reason: ReasonUser, hydrating: true}
	if sub.old {
		ev.old = &oldRow{} // the watcher has seen no earlier value
	}
	for _, p := range prefixes {
		for r, err := range w.at(snap).list(ctx, rawPrefix{text: p}, nil).each {
			sub.steps.Add(1)
			ev.key, ev.value, ev.revision, ev.time = r.key, r.value, logs.revisionOf(r.seq), r.time
			if !yield(&ev, sub.cause(err)) || err != nil {
				return 0, false
			}
		}
	}
	return snap.Cursor().Revision(), true
}

func (w *tableWatch) yieldFeed(ctx context.Context, sub *subscription, after uint64, yield func(*rawEvent, error) bool) {
	c, k := w.t.codec, w.t.newKey()
	c.validator = nil // the values have been validated
	var items []queuedItem
	var ev rawEvent
	for {
		var err error
		if items, err = sub.next(ctx, items); err != nil {
			yield(&rawEvent{}, err)
			return
		}
		for i := range items {
			it := items[i]
			items[i] = queuedItem{}
			sub.took(it.feedItem)
			if rev := it.u.Version.Seq(); rev != 0 && rev <= after && it.u.Reason != ReasonRepair && !it.rewound {
				continue
			}
			m, rej := c.parse(&it.u, k)
			if rej != nil {
				yield(&rawEvent{}, rej)
				return
			}
			ev = c.newRawEvent(&it.u, it.u.Op, k, m)
			ev.hydrating, ev.log = it.hydrating, it.log
			if sub.old && it.old != nil {
				ev.old = it.old
			}
			if !yield(&ev, nil) {
				return
			}
		}
		if cap(items) > 2*DefaultWatchBuffer { // a catch-up has left it
			items = nil
		}
	}
}

// oldRow is a copy of the row before an event, for watchers.
type oldRow struct {
	t   *table
	key string
	row rowcodec.Row
}

func newOldRow(t *table, key string, row rowcodec.Row) *oldRow {
	row.Value = bytes.Clone(row.Value)
	return &oldRow{t, key, row}
}

func (o *oldRow) oldOf(int) (proto.Message, error) {
	if !o.row.Exists {
		return nil, nil
	}
	return o.t.DecodeRecord(o.key, o.row.Record)
}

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
	credit      waitCredit
}

// feedItem is one event. All watchers share it, so a large commit is in memory once.
type feedItem struct {
	u         kv.Update // with the op of the event
	old       *oldRow
	log       logMark
	hydrating bool
}

// queuedItem is an event in one watcher's queue.
type queuedItem struct {
	*feedItem
	rewound bool // its revision can't be compared with the one at which the watch began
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
	queue []queuedItem
	end   error
	ended bool
	wake  chan struct{}

	backlog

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
	var items []*feedItem
	for s := range f.subs {
		if s.inbox != nil {
			s.pushKeys(updates, events)
			continue
		}
		if items == nil {
			items = make([]*feedItem, len(events))
		}
		s.push(updates, events, items, f.updateLog(), hydrating)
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

// push queues the events that the watcher wants. items has the item of each event that another watcher has queued.
func (s *subscription) push(updates []kv.Update, events []rowEvent, items []*feedItem, log logMark, hydrating bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return
	}
	before := len(s.queue)
	for i, e := range events {
		u := &updates[e.at]
		if !s.wants(u.Key) {
			continue
		}
		if s.lags {
			s.end, s.ended = &LaggedError{Table: s.table, Buffer: s.limit}, true
			break
		}
		if items[i] == nil {
			items[i] = &feedItem{u: *u, old: e.old, log: log, hydrating: hydrating}
			items[i].u.Op = e.op
		}
		s.queue = append(s.queue, queuedItem{items[i], s.rewound})
		s.queued(items[i])
	}
	if len(s.queue) > before {
		s.arrivals++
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
func (s *subscription) next(ctx context.Context, into []queuedItem) ([]queuedItem, error) {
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
