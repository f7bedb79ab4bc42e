package fold

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/fold/condition"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Fold follows one bucket and keeps its tables up to date. [Builder.Start] creates it. It is safe for concurrent use.
type Fold struct {
	store    store.Store
	bucket   string
	source   kv.Bucket      // nil for a projection
	owned    *owners.Tables // nil unless a table has an owner
	o        Options
	sink     *tableSink
	follower *follower.Follower
	// running ends when the fold stops, with a *StoppedError as its cause.
	running   context.Context
	stop      context.CancelCauseFunc
	rebuilder *projection.Rebuilder // nil unless it is a projection
	// rebuildTimers time the calls of a projection's rebuild while it runs.
	rebuildTimers atomic.Pointer[follower.Watchdog]
	rebuilding    atomic.Pointer[follower.Follower] // that rebuild's follower

	fleet     atomic.Pointer[FleetStatus]
	artifacts condition.Artifacts
	taskOwner
	// roles has the campaigns and sessions, for Status.
	roles   owners.Roles
	keeping sync.Once // of keepHeartbeats

	leaders leaders

	closing  sync.Once
	closeErr error
	onClose  closeFuncs
	shut     atomic.Bool // new reads fail
}

func (f *Fold) followerConfig(w kv.Watcher, r RepairLog) follower.Config {
	o := &f.o
	cfg := WatchConfig{
		Watcher: w, Reader: r, Store: f.store, Scope: o.Scope, Repair: o.Repair, Batch: o.Batch, Logger: f.sink.log,
		OnApplied: o.OnApplied, Events: o.Events, ShutdownTimeout: f.share(commitEnds), KeepRetrying: o.KeepRetrying,
	}.followerConfig(f.sink, f.sink.timers)
	cfg.Fits = f.sink.fits
	cfg.Events.BeforeHydrated = func() { f.sink.hydrated.Store(true) }
	cfg.Events.Stopped = f.stopped
	f.sink.stats.observe(&cfg.Events, o.MassDeleteAt)
	return cfg
}

// begin starts the follower.
func (f *Fold) begin(cfg follower.Config) {
	f.running, f.stop = context.WithCancelCause(context.Background())
	f.follower = follower.New(f.endingOutages(cfg))
	f.prepareTasks()
	for _, t := range f.sink.tables {
		t.feed.fold.Store(f)
	}
	f.sink.timers.OnStuck(f.follower.WakeWaits)
	f.damage().OnSet(f.follower.WakeWaits)
	go func() { _, _ = f.follower.Run() }() // stopped gets the result
}

func (f *Fold) stopped(cursor Cursor, err error) {
	f.noteDamage(err)
	f.stop(&StoppedError{Cursor: cursor, Err: err})
	f.sink.stop(context.Cause(f.running))
	if err != nil {
		f.sink.log.Error("fold: stopped", "cursor", cursor.String(), "err", err)
	}
	if fn := f.o.Events.Stopped; fn != nil {
		fn(cursor, err)
	}
}

// Done returns a channel that is closed when the fold has stopped. [Fold.Err] then returns the reason.
func (f *Fold) Done() <-chan struct{} { return f.follower.Done() }

// Err returns the error that stopped the fold. It is nil while the fold runs, and after a Close that committed
// everything received.
func (f *Fold) Err() error { return f.follower.Status().Err }

// Cursor returns the committed cursor. Reads see nothing after it. They may lack an earlier write whose key was written
// again; [Fold.WaitApplied] waits for those too.
func (f *Fold) Cursor() Cursor { return f.store.Cursor() }
