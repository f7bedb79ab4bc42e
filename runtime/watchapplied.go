package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follower"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// WatchConfig shapes a WatchApplied.
type WatchConfig struct {
	// Watcher is the log to follow. Required.
	Watcher kv.Watcher
	// Scope narrows what is followed; default the whole bucket.
	Scope kv.Scope
	// Store, when there is one, gets every raw update and the cursor, in one atomic commit a batch. Its own cursor is
	// then the one to resume from, and Resume must be none. The caller closes it. The bucket and Scope are recorded in
	// it; a store that was filled under a scope which does not cover Scope is refused with a *ScopeError.
	Store store.Store
	// Reader, with a Store, lets a cursor that is no resume position any more be repaired as Repair says; a kv.Bucket is
	// one. Without it the watch ends with ErrCursorExpired, ErrLogReplaced or ErrLogRewound.
	Reader RepairLog
	Repair RepairOptions
	// Resume is the cursor to resume after, when there is no store; none begins with every current value.
	Resume Cursor
	// Known is what is remembered of the log that Resume belongs to: the Applied.Log that came with it. Without it a
	// bucket that was re-created, and has grown past Resume since, passes for the same one.
	Known kv.Incarnation
	Batch BatchOptions
	// OnApplied is told of each commit that moved the cursor. Without a store, Applied.Cursor and Applied.Log are what to
	// persist for the next Resume and Known; with one, the store has them already.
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

// Validate refuses what can't work.
func (c WatchConfig) Validate() error {
	switch {
	case c.Watcher == nil:
		return errors.New("watch applied: no watcher")
	case c.Store != nil && (!c.Resume.IsNone() || c.Known.CreatedUnixNano != 0):
		return errors.New("watch applied: with a store, the store's cursor is what to resume from; leave Resume and Known out")
	case c.Reader != nil && c.Store == nil:
		return errors.New("watch applied: a repair compares the bucket with a store, and there is none")
	case c.Exporter != nil && c.Store == nil:
		return errors.New("watch applied: an Exporter needs a Store")
	case c.StuckAfter < 0:
		return fmt.Errorf("watch applied: StuckAfter is %v; it is at least 0", c.StuckAfter)
	case c.ShutdownTimeout < 0:
		return fmt.Errorf("watch applied: ShutdownTimeout is %v; it is at least 0", c.ShutdownTimeout)
	}
	if err := c.Repair.Validate(); err != nil {
		return fmt.Errorf("watch applied: %w", err)
	}
	return c.Batch.Validate()
}

// WatchApplied follows a log with the caller's own parse and apply, until ctx ends. A cursor that it reports or
// commits implies that apply has returned for every update at or below it. parse extracts what apply wants, and false
// leaves an update out (the cursor covers it all the same); it runs beside apply, on other goroutines, one call at a time.
// apply gets each batch in revision order, in a slice that is its own until it returns; an error or a panic has the same
// batch come again after a while, and after 16 in a row the watch stops with a *FailStopError.
// KeepRetrying lifts that limit. A panic of parse stops the watch at once.
// After a crash a batch may come again.
//
// A lost watch is opened again from where it was. An expired, replaced or rewound log is repaired where WatchConfig.Reader
// and Repair allow it, and otherwise ends with an error that matches ErrCursorExpired, ErrLogReplaced or ErrLogRewound,
// with everything received applied. What a repair or an audit changes comes to parse and apply like all else, a delete with
// ReasonRepair and an unknown version. When ctx ends, what was received is applied and committed within ShutdownTimeout, and
// the error is nil, or a *ShutdownError. The cursor is the last one committed.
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
		Reader: c.Reader, Repair: c.Repair, Limits: c.Batch.limits(), Window: c.Batch.Window,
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
	return errors.As(err, &halt) || errors.Is(err, errParsePanicked)
}

// applyHandler feeds a caller's parse and apply.
type applyHandler[T any] struct {
	*storeLabels
	parse func(*kv.Update) (T, bool)
	apply func(context.Context, []T) error
	batch []T

	parsing sync.Mutex // an audit's changes are parsed beside what is received
}

// parsed is what parse made of one batch, or its panic.
type parsed[T any] struct {
	items []T
	err   error
}

func (p *parsed[T]) Reset() { *p = parsed[T]{} }

// errParsePanicked is fatal: parse is a function of the update, and the same one would come again.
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
