package fold

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

// DefaultWatchBuffer is how many events a Watch may be behind before it ends with ErrLagged.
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

// WithBuffer sets how many events the watch may fall behind. The default is DefaultWatchBuffer.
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
	w := &tableWatch{view: v, watchOptions: watchOptions{buffer: DefaultWatchBuffer}}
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
	err := cmp.Or(w.err, w.t.started())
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
			ev.key, ev.value, ev.seq, ev.time = r.key, r.value, r.seq, r.time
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
	var items []feedItem
	var ev rawEvent
	for {
		var err error
		if items, err = sub.next(ctx, items); err != nil {
			yield(&rawEvent{}, err)
			return
		}
		for i := range items {
			it := &items[i]
			if rev := it.u.Version.Seq(); rev != 0 && rev <= after && it.u.Reason != ReasonRepair && !it.rewound {
				continue
			}
			m, rej := c.parse(&it.u, k)
			if rej != nil {
				yield(&rawEvent{}, rej)
				return
			}
			ev = newRawEvent(&it.u, it.u.Op, k, m)
			ev.hydrating = it.hydrating
			if it.old != nil {
				ev.old = it.old
			}
			if !yield(&ev, nil) {
				return
			}
		}
		clear(items)
	}
}

// oldRow is a copy of the row before an event, for watchers.
type oldRow struct {
	t   *table
	key string
	row rowcodec.Row
}

func newOldRow(t *table, key string, row rowcodec.Row) *oldRow {
	row.Value, row.Message = bytes.Clone(row.Value), nil
	return &oldRow{t, key, row}
}

func (o *oldRow) oldOf(int) (proto.Message, error) {
	if !o.row.Exists {
		return nil, nil
	}
	return o.t.DecodeRecord(o.key, o.row.Record)
}
