package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// WatchConfig configures [WatchApplied].
type WatchConfig struct {
	// Watcher is the log to follow. Required.
	Watcher kv.Watcher
	// Scope selects the keys to follow; default all.
	Scope kv.Scope
	// Store, if set, receives each batch's raw updates and cursor in one atomic commit. The watch resumes from the
	// store's cursor, so Resume must be zero. The bucket and Scope are recorded in it; a store whose recorded scope
	// does not cover Scope is refused with a *ScopeError. The caller closes it.
	Store store.Store
	// Reader enables the repairs that Repair allows, and needs a Store. Any Bucket is a Reader. Without one, a watch
	// that cannot resume fails with ErrCursorExpired, ErrLogReplaced or ErrLogRewound.
	Reader RepairLog
	Repair RepairOptions
	// Resume is the cursor to resume after when there is no store. The zero value starts with all current values.
	Resume Cursor
	// Known is the Applied.Log that came with Resume. Without it, a bucket that was re-created and has grown past
	// Resume is mistaken for the original.
	Known kv.LogIdentity
	Batch BatchOptions
	// OnApplied is called after each commit that advances the cursor. Without a store, persist Applied.Cursor and
	// Applied.Log for the next run's Resume and Known.
	OnApplied func(Applied)
	// ShutdownTimeout is how long the last flush may take after ctx has ended; default 10 s.
	ShutdownTimeout time.Duration
	Logger          *slog.Logger
	Events          Events
	// KeepRetrying and StuckAfter are as in Options.
	KeepRetrying bool
	StuckAfter   time.Duration
	// Exporter, if set, exports Store while the watch runs.
	Exporter *Exporter
}

// Validate returns an error if the configuration is invalid.
func (c WatchConfig) Validate() error {
	switch {
	case c.Watcher == nil:
		return errors.New("watch applied: no watcher")
	case c.Store != nil && (!c.Resume.IsNone() || c.Known.CreatedUnixNano != 0):
		return errors.New("watch applied: a Store resumes from its own cursor; leave Resume and Known out")
	case c.Reader != nil && c.Store == nil:
		return errors.New("watch applied: a Reader needs a Store to repair")
	case c.Repair.Mode == RepairContinue && c.Reader == nil:
		return errors.New("watch applied: RepairContinue needs a Reader and a Store")
	case c.Exporter != nil && c.Store == nil:
		return errors.New("watch applied: an Exporter needs a Store")
	case c.StuckAfter < 0:
		return fmt.Errorf("watch applied: StuckAfter is %v; it must not be negative", c.StuckAfter)
	case c.ShutdownTimeout < 0:
		return fmt.Errorf("watch applied: ShutdownTimeout is %v; it must not be negative", c.ShutdownTimeout)
	}
	if err := c.Repair.Validate(); err != nil {
		return fmt.Errorf("watch applied: %w", err)
	}
	return c.Batch.Validate()
}

// WatchApplied follows a log with the caller's parse and apply until ctx ends, and returns the last committed cursor.
// A cursor is reported or committed only after apply has returned for every update up to it.
//
// parse converts an update, or returns false to skip it; the cursor advances either way. It runs concurrently with
// apply, one call at a time. A panic in parse stops the watch.
//
// apply receives each batch in revision order, and may use the slice until it returns. After an error or a panic the
// batch is retried with backoff. [MaxFailures] consecutive failures stop the watch with a [*FailStopError], unless
// KeepRetrying is set. After a crash a batch may be delivered again.
//
// A lost watch is reopened at its position. An expired, replaced or rewound log is repaired if Reader and Repair allow
// it. Otherwise WatchApplied applies what it has received and returns an error matching [ErrCursorExpired],
// [ErrLogReplaced] or [ErrLogRewound]. The changes of repairs and audits also go through parse and apply; their deletes
// have [ReasonRepair] and an unknown version. Those changes can be out of revision order.
//
// When ctx ends, the updates received so far are applied and committed. The error is then nil, or a [*ShutdownError] if
// that takes longer than ShutdownTimeout.
//
// To follow a bucket from natskv.Bind into a store from pebblestore.Open:
//
//	config := runtime.WatchConfig{Watcher: bucket, Reader: bucket, Store: disk}
//	cursor, err := runtime.WatchApplied(ctx, config, parse, apply) // runs until ctx ends
//
// If the bucket evicts values, a repair also needs a Repair.Source or the mode RepairContinue. To run without a store,
// leave out Store and Reader, and see WatchConfig.OnApplied. internal/tools/samples/example_applied_test.go has a whole
// program.
//
// After a restart, apply does not get the stored rows. To rebuild state in memory, read them first with store.EachRow,
// or use tables and the root package's Follow.
//
// WatchApplied is frozen: it keeps working, and gets no new features.
func WatchApplied[T any](ctx context.Context, c WatchConfig, parse func(*kv.Update) (T, bool), apply func(context.Context, []T) error) (Cursor, error) {
	if err := c.Validate(); err != nil {
		return c.Resume, err
	}
	if parse == nil || apply == nil {
		return c.Resume, errors.New("watch applied: parse and apply are required")
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	resume := c.Resume
	labels := &storeLabels{store: c.Store}
	if c.Store != nil {
		resume = c.Store.Cursor()
		if err := labels.load(c.Watcher, c.Scope); err != nil {
			return resume, fmt.Errorf("watch applied: %w", err)
		}
	}
	handler := &applyHandler[T]{storeLabels: labels, parse: parse, apply: apply}
	cfg := c.followerConfig(handler, follower.NewWatchdog(cmp.Or(c.StuckAfter, DefaultStuckAfter), c.Logger))
	opened := cfg.Events.WatchOpened
	cfg.Events.WatchOpened = func(after Cursor, info kv.LogInfo) {
		labels.opened(info)
		opened(after, info)
	}
	f := follower.New(cfg)
	if e := c.Exporter; e != nil {
		if err := e.attach(f, labels); err != nil {
			return resume, err
		}
		defer e.detach()
	}
	stop := context.AfterFunc(ctx, f.Shutdown)
	defer stop()
	stopErasing := eraseDuringWatch(c.Store, c.Logger)
	defer stopErasing()
	cursor, err := f.Run()
	if err == nil && c.Store != nil && !cursor.IsNone() {
		labels.commits.Lock()
		defer labels.commits.Unlock()
		if err := labels.write(context.WithoutCancel(ctx)); err != nil {
			c.Logger.Warn("fold: bucket and scope not recorded in the store; the next run tries again", "err", err)
		}
	}
	return cursor, err
}

// followerConfig translates the configuration of WatchApplied, or of a Fold, for the follower.
func (c WatchConfig) followerConfig(h follower.Handler, w *follower.Watchdog) follower.Config {
	e := c.Events
	return follower.Config{
		Watcher: c.Watcher, Scope: c.Scope, Handler: h, Store: c.Store, Resume: c.Resume, Identity: c.Known,
		Reader: c.Reader, Repair: c.Repair, Window: c.Batch.Window,
		Limits:          c.Batch.limits(capability.Of(c.Store).Budget),
		ShutdownTimeout: cmp.Or(c.ShutdownTimeout, DefaultShutdownTimeout),
		Fatal:           isFatal, KeepRetrying: c.KeepRetrying, Logger: c.Logger, Watchdog: w,
		Events: follower.Events{
			WatchOpened: c.watchOpened, WatchLost: e.WatchLost, Committed: c.committed, FlushFailed: e.FlushFailed,
			Hydrated: e.Hydrated, RepairStarted: e.RepairStarted, RepairDone: e.RepairDone, AuditDone: e.AuditDone,
		},
	}
}

func (c WatchConfig) watchOpened(after Cursor, info kv.LogInfo) {
	if fn := c.Events.WatchOpened; fn != nil {
		fn(after, info.Last)
	}
}

func (c WatchConfig) committed(commit follower.Commit) {
	if c.OnApplied != nil && commit.Moved {
		a := Applied{Cursor: commit.Cursor, Durable: commit.Cursor, Updates: commit.Updates}
		if c.Store != nil {
			a.Durable = c.Store.Durable()
		} else {
			a.Log = commit.Identity
		}
		c.OnApplied(a)
	}
	if fn := c.Events.Flushed; fn != nil && (commit.Moved || commit.Updates > 0) {
		fn(Flushed{Updates: commit.Updates, Bytes: commit.Bytes, Cursor: commit.Cursor, Hooks: commit.Hooks, Store: commit.Store})
	}
}

// isFatal reports whether retrying hooks that failed with err is pointless.
func isFatal(err error) bool {
	var halt *HaltError
	return errors.As(err, &halt) || errors.Is(err, errParsePanicked) || errors.Is(err, errNotFollowed)
}

// applyHandler is the follower.Handler that calls the user's parse and apply.
type applyHandler[T any] struct {
	*storeLabels
	parse func(*kv.Update) (T, bool)
	apply func(context.Context, []T) error
	batch []T

	parsing sync.Mutex // an audit's changes are parsed concurrently with the watch's
}

// parsed holds the results of parse for one batch, or its panic.
type parsed[T any] struct {
	items []T
	err   error
}

func (p *parsed[T]) Reset() { *p = parsed[T]{} }

// errParsePanicked is fatal, since a retry would parse the same update.
var errParsePanicked = errors.New("parse panicked")

func (h *applyHandler[T]) Parse(b *follower.Batch, from int) {
	h.parsing.Lock()
	defer h.parsing.Unlock()
	if b.Parsed == nil {
		b.Parsed = &parsed[T]{}
	}
	p := b.Parsed.(*parsed[T])
	defer func() {
		if r := recover(); r != nil {
			p.err = fmt.Errorf("%w: %v\n%s", errParsePanicked, r, debug.Stack())
		}
	}()
	for i := from; p.err == nil && i < len(b.Updates); i++ {
		if item, ok := h.parse(&b.Updates[i]); ok {
			p.items = append(p.items, item)
		}
	}
}

func (h *applyHandler[T]) RunHooks(ctx context.Context, batches []*follower.Batch) (err error) {
	h.batch = h.batch[:0]
	for _, b := range batches {
		p := b.Parsed.(*parsed[T])
		if p.err != nil {
			return p.err
		}
		h.batch = append(h.batch, p.items...)
	}
	items := h.batch
	if len(items) == 0 {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("apply panicked: %v\n%s", p, debug.Stack())
		}
	}()
	if err := h.apply(ctx, items); err != nil {
		return fmt.Errorf("apply of %d updates: %w", len(items), err)
	}
	return nil
}

func (h *applyHandler[T]) Publish([]*follower.Batch) { clear(h.batch) }
