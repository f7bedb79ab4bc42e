package follower

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// Follower follows one log. Its methods are safe for concurrent use.
type Follower struct {
	// Receipts has the kinds of the latest messages that the watches delivered.
	Receipts settle.Receipts

	cfg       Config
	logHas    capability.Bucket
	repairer  Repairer // nil without repairs
	storePath string   // where a permit may be; "" if none applies
	inbox     chan event
	quit      chan struct{} // closed by Shutdown
	noWait    chan struct{} // closed by StopWaiting
	quitOnce  sync.Once
	abandons  atomic.Bool   // set by Abandon
	done      chan struct{} // closed when Run returns

	ctx        context.Context
	cancel     context.CancelFunc
	wg         sync.WaitGroup // all goroutines but the worker
	work       chan func() machine.Input
	workerDone chan struct{}
	askPace    askPace

	// Shared between goroutines.
	published published
	syncs     syncRounds
	log       logState
	pool      batchPool
	lastID    atomic.Uint64 // of the last batch queued
	pending   atomic.Uint64 // the server's latest count of undelivered updates
	newestRow atomic.Uint64 // the highest revision of a row that this follower has committed
	holdsLost atomic.Int32  // see maxHoldsLost
	progress  progress      // belongs to the ticks of the start
	notes     rowNotes
	deletes   recentDeletes
	baselines baselines
	sweeper   *sweeper // nil if no row can expire

	boundedTo atomic.Pointer[layout.BoundedTo]
	expired   atomic.Pointer[layout.Expired] // as last recorded
	seenTTL   *bucket.SeenTTL                // may be nil
	// uncheckedTo is the result of UncheckedGap.
	uncheckedTo atomic.Uint64
	others      otherTables
	expiries    expiryRisk
	// resumed is true if the store had a cursor at the start.
	resumed          bool
	connectionClosed atomic.Bool

	skipsWindows atomic.Int32 // the calls of SkipWindows that have not ended
	consistency  consistency
	scoped       scopedWatermark
	lastWatch    atomic.Pointer[chan struct{}] // closed with the watch that Shutdown has ended

	// Owned by the loop.
	m         *machine.M
	draft     Status // the next status to publish
	lag       lag
	watch     *openWatch
	turns     *catchup.Queue    // nil once a watch has opened: a fold that is being read must not wait after a lost watch
	lostAt    time.Time         // when the last watch ended; zero while one is open
	watermark kv.Watermark      // the last one of that watch, or of the last process
	batches   map[uint64]*Batch // queued, by ID
	flush     flushState        // lent to the worker for each job
	repairs   repairState
	audits    auditState
	late      gapChecks
	loadErr   error  // of reading the store in New
	loadTo    uint64 // the revision at which the store's first load ends
	goal      uint64 // the settled revision at which the latest watch has caught up
	abandoned string // the consumer of the store's last process, until a watch has opened

	retry func(context.Context, repair.Folder) error // Config.RetryRejected, until it has run

	inherited machine.Raised // the doubts that the store held at the start

	transience transientRecord
	safety     safetyState
	fill       fillState
	deleted    deleteRecord

	refill     refillSearch              // belongs to the running repair
	backlogDue atomic.Pointer[time.Time] // see expectBacklog
}

// New returns a Follower that does nothing until Run.
func New(cfg Config) *Follower {
	cfg.Repair.Chunk = cmp.Or(cfg.Repair.Chunk, cfg.Limits.MaxUpdates)
	cfg.Parting = cmp.Or(cfg.Parting, new(diverge.Tracker))
	cfg.Limits.HasStore, cfg.Limits.Windowed, cfg.Limits.Extends = cfg.Store != nil, cfg.Window > 0, cfg.Deriver != nil
	cfg.Limits.CanRepair = cfg.Store != nil && (cfg.Reader != nil || cfg.NewRepairer != nil)
	cfg.Limits.AuditsUnproven = cfg.Tables.Kind != nil || cfg.Tables.OfSession != nil || cfg.Repair.Mode == repair.Continue
	if retrierOf(&cfg) != nil {
		cfg.Limits.GrowAfter = badrow.SearchAfter
	}
	f := &Follower{
		cfg:        cfg,
		logHas:     capability.OfBucket(cfg.Watcher),
		seenTTL:    bucket.SeenTTLOf(cfg.Watcher),
		inbox:      make(chan event, 16),
		noWait:     make(chan struct{}),
		quit:       make(chan struct{}),
		done:       make(chan struct{}),
		work:       make(chan func() machine.Input, 1),
		workerDone: make(chan struct{}),
		draft:      Status{Phase: machine.PhaseOpening, Since: time.Now(), Cursor: cfg.Resume, Settled: cfg.Resume.Revision()},
		sweeper:    newSweeper(&cfg),
		batches:    map[uint64]*Batch{},
		turns:      turnsOf(&cfg),
	}
	f.retry, f.cfg.RetryRejected = cfg.RetryRejected, nil
	f.cfg.Limits.Sweeps = f.mirrors()
	f.log.setIdentity(cfg.Identity)
	f.log.latest.Store(&reading{})
	f.boundedTo.Store(new(layout.BoundedTo))
	f.expired.Store(new(layout.NotOnlyTTLs))
	if hasTables := cfg.InTable != nil; hasTables && cfg.Reader != nil && !cfg.Tables.Mirror {
		f.cfg.Tables.OnlyTTLs, f.cfg.Tables.IsLeftToSweep = f.onlyTTLs, f.isLeftToSweep
	}
	if cfg.Store != nil {
		f.draft.Cursor, f.loadErr = cfg.Store.Cursor(), f.load()
		f.draft.Unconfirmed = uint64(f.notes.unconfirmed.Load())
		f.noteTTLs()
	}
	f.consistency.reset()
	f.updateConsistency(&f.draft)
	f.published.status = f.draft
	if f.draft.Resumed {
		f.published.start.Stage = start.CatchingUp
	}
	hasFollowed := !f.draft.Cursor.IsNone() || f.log.getIdentity().CreatedUnixNano != 0
	if f.logHas.Lazy != nil && hasFollowed {
		f.logHas.Lazy.MustExist()
	}
	if cfg.NewRepairer != nil {
		f.repairer = cfg.NewRepairer(injector{f: f})
	} else if cfg.Limits.CanRepair {
		f.repairer, f.storePath = f.newRepairer(injector{f: f}), cfg.Store.Info().Path
	}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Shutdown asks the follower to commit what it has received and stop. It does not wait.
func (f *Follower) Shutdown() { f.quitOnce.Do(func() { close(f.quit) }) }

// Abandon makes a later Shutdown drop the updates that are not committed, instead of waiting for them.
func (f *Follower) Abandon() { f.abandons.Store(true) }

// StopWaiting lets Run return without waiting for its goroutines. Call it at most once, after Shutdown.
func (f *Follower) StopWaiting() { close(f.noWait) }

// Done returns a channel that is closed when Run returns.
func (f *Follower) Done() <-chan struct{} { return f.done }

// Run follows the log until Shutdown or a fatal error, and returns the last committed cursor. Call it once.
func (f *Follower) Run() (kv.Cursor, error) {
	defer close(f.done)
	err := f.run()
	f.draft.Phase, f.draft.Err, f.draft.Resumable = machine.PhaseStopped, err, false
	f.draft.noteLogChange(err)
	f.publishDraft()
	if fn := f.cfg.Events.Stopped; fn != nil {
		f.cfg.Watchdog.Callback.Start(CallCallback)
		defer f.cfg.Watchdog.Callback.Stop()
		fn(f.draft.Cursor, err)
	}
	return f.draft.Cursor, err
}

func (f *Follower) run() (err error) {
	defer f.cancel()
	if f.loadErr != nil {
		return f.loadErr
	}
	go f.worker()
	f.logReport(&f.draft.Repair, f.cfg.Adopted, f.cfg.Events.RepairDone, "repair", nil)
	f.startPolling()
	err = f.loop()
	f.cancel()
	if t := f.audits.timer; t != nil {
		t.Stop()
	}
	close(f.work)
	f.scoped.save(f.cfg.Store)
	if err == nil {
		f.saveLastWatermark()
	}
	f.await()
	return err
}

// loop steps the machine until it stops.
func (f *Follower) loop() error {
	m, effects := machine.New(f.cfg.Limits, f.draft.Cursor, f.draft.PendingAudit)
	f.m = m
	effects = m.Step(machine.Resumed{Doubts: f.inherited}, effects)
	quit := f.quit
	var deadline <-chan struct{}
	// Only a callback can hold up a step, so timing the step covers all of them.
	step := &f.cfg.Watchdog.Callback
	defer step.Stop()
	for {
		for _, e := range effects {
			if stop, ok := e.(machine.Stop); ok {
				f.closeWatch()
				f.updateStatus()
				return stop.Err
			}
			f.do(e)
		}
		f.updateStatus()
		effects = effects[:0]
		step.Stop()
		select {
		case ev := <-f.inbox:
			step.Start(CallCallback)
			if in := ev.handle(f); in != nil {
				effects = m.Step(in, effects)
			}
			if _, received := ev.(batchReceived); received && f.skipsWindows.Load() > 0 {
				effects = m.Step(machine.Drain{}, effects)
			}
		case <-quit:
			quit = nil
			draining, stop := context.WithTimeout(cmp.Or(f.cfg.Abandon, context.Background()), f.cfg.ShutdownTimeout)
			defer stop()
			if f.abandons.Load() {
				stop()
			}
			deadline = draining.Done()
			effects = m.Step(machine.Shutdown{}, effects)
		case <-deadline:
			deadline = nil
			f.cancel() // hooks see their context end
			effects = m.Step(machine.DeadlinePassed{}, effects)
		}
	}
}

// await waits a bounded time for the other goroutines. One may be in a hook, store or watcher that ignores its context;
// it exits when that call returns.
func (f *Follower) await() {
	others := make(chan struct{})
	go func() {
		defer close(others)
		f.wg.Wait()
	}()
	ends := func(done <-chan struct{}, d time.Duration) bool {
		select {
		case <-done:
			return true
		case <-f.noWait:
		case <-time.After(d):
		}
		return false
	}
	if !ends(others, closeTimeout+time.Second) || !ends(f.workerDone, time.Second) {
		f.cfg.Logger.Warn("fold: a hook, the store or the watcher is still busy; stopping without it")
	}
}

func endsWithin(done <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-done:
		return true
	case <-t.C:
		return false
	}
}

func (f *Follower) opened(ow *openWatch) {
	info, known := ow.reading.info, f.log.getIdentity()
	f.cfg.Parting.Opened(info, !ow.after.IsNone() && !f.draft.logChanged)
	f.clearRefusal()
	f.watch, f.turns, f.abandoned, f.draft.queued = ow, nil, "", false
	f.endAudit()
	f.draft.WatchErr, f.draft.logChanged, f.lostAt = nil, false, time.Time{}
	f.draft.adopting = false
	f.draft.LastWatch = WatchEnd{}
	f.log.opened(ow.reading)
	if ow.after.IsNone() {
		f.draft.Head = 0 // the log may have been replaced
		f.startOverAt(info.Last)
	}
	f.noteBounded(known, info)
	f.draft.Head = max(f.draft.Head, info.Last)
	if f.loading(f.m.Committed(), f.draft.Settled) {
		f.loadTo = info.Last
	}
	f.goal = 0
	if ow.whole != nil {
		f.goal = ow.whole.Goal()
	}
	if fn := f.cfg.Events.WatchOpened; fn != nil {
		fn(ow.after, info)
	}

	if after := ow.reading.asked; after == 0 { // unlike ow.after, also for a re-list
		f.cfg.Logger.Info("fold: watch opened; loading from the start", "last_revision", info.Last)
	} else {
		f.cfg.Logger.Info("fold: watch opened; resuming", "after", after, "last_revision", info.Last)
	}
}

func (f *Follower) register(b *Batch) uint64 {
	id := f.lastID.Add(1)
	f.batches[id] = b
	return id
}

func (f *Follower) lost(what string, err error) {
	if f.m.Phase() == machine.PhaseStopping {
		return // the follower closed the watch itself
	}
	err = f.ExplainLostBucket(err)
	f.draft.WatchErr = err
	f.draft.noteFailover(err)
	f.draft.noteLogChange(err)
	f.draft.LastWatch.noteLoss(err)
	if fn := f.cfg.Events.WatchLost; fn != nil {
		fn(err)
	}
	f.reportLost(what, err)
}

// do carries out one effect.
func (f *Follower) do(e machine.Effect) {
	switch e := e.(type) {
	case machine.OpenWatch:
		f.open(e)
	case machine.CloseWatch:
		f.closeWatch()
	case machine.Receive:
		f.watch.requests <- e
	case machine.RunHooks:
		f.startFlush(e.Flush)
		f.work <- f.runHooks
	case machine.ApplyStore:
		if f.m.TakingOver() {
			f.adoptIdentity()
		}
		settled := f.settledAt(e.Flush.Cursor)
		f.flush.want, f.flush.reloads = f.recordsAt(e.Flush.Cursor, settled), f.reloads()
		f.beginCommit(e.Flush.Cursor.Revision(), settled)
		f.work <- func() machine.Input { return f.applyStore(e.Flush) }
	case machine.Committed:
		f.flushCommitted(e)
		f.checkHydrated()
	case machine.CaughtUp:
		f.caughtUp(e)
	case machine.Arm:
		f.arm(e)
	case machine.Repair:
		f.startRepair(e)
	case machine.Audit:
		f.startAudit(e)
	case machine.CheckGap:
		f.checkGap(e.Gap)
	case machine.GapsCleared:
		f.gapsCleared(e.Next)
	case machine.RowsMarked:
		f.commitRecords()
	}
}

func (f *Follower) arm(a machine.Arm) {
	d := f.cfg.Window
	switch a.Timer {
	case machine.TimerAudit:
		f.armAudit()
		return
	case machine.TimerOpen, machine.TimerRetry:
		f.repairs.futile = 0 // this is a pause already
		d = retryPause(a.Attempt)
		d += jitter.Below(d/2 + 1)
	}
	f.wg.Go(func() {
		if backoff.Sleep(f.ctx, d) == nil {
			f.post(input{machine.TimerFired{Timer: a.Timer}})
		}
	})
}

// retryPause returns the pause before retry number attempt, counted from 0.
func retryPause(attempt int) time.Duration {
	return backoff.Double(50*time.Millisecond, attempt, 5*time.Second)
}

// post sends an event to the loop. It returns false if the loop has ended.
func (f *Follower) post(ev event) bool {
	select {
	case f.inbox <- ev:
		return true
	case <-f.ctx.Done():
		return false
	}
}

// Log returns the log that the fold follows.
func (f *Follower) Log() kv.Watcher { return f.cfg.Watcher }
