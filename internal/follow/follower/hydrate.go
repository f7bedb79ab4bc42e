package follower

import (
	"errors"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
)

func (f *Follower) caughtUp(e machine.CaughtUp) {
	if f.watch != nil { // closing a watch ends its turn too
		f.watch.turn.End()
	}
	f.removePermit()
	if f.sweeper == nil || !f.startSweeping(e.Cursor) {
		f.becomeLoaded()
	}
	if e.Urgent {
		f.hurryAudit()
	}
	if e.Bulk && f.cfg.Store != nil {
		f.wg.Go(f.settle)
	}
	if e.Relisted {
		isRecorded, whole := f.cfg.HasPeers && f.m.LostUpTo() != 0, f.repairs.permit.Whole
		f.wg.Go(func() { f.checkRelist(isRecorded, whole) })
	}
}

func (f *Follower) becomeLoaded() {
	if f.retry != nil {
		f.retryRejected()
		return
	}
	f.stepStart(start.Listed{})
	f.checkHydrated()
}

// checkHydrated makes the fold hydrated if it has become so.
func (f *Follower) checkHydrated() {
	if f.draft.Hydrated {
		return
	}
	e := start.Applied{Settled: f.draft.Settled, Checked: f.m.Doubts().LimitSettled(f.draft.Settled), Goal: f.goal}
	if f.starter().Step(e).Stage != start.CaughtUp {
		return
	}
	f.draft.Loaded = true
	if f.isFilling() {
		return
	}
	cursor := f.m.Committed()
	if cursor.IsNone() {
		f.cfg.Logger.Info("fold: caught up; there was nothing to load")
	} else {
		f.cfg.Logger.Info("fold: caught up", "revision", cursor.Revision())
	}

	layout.SaveEmpty(f.cfg.Store, capability.Of(f.cfg.Store).Marks, cursor.IsNone())
	pending, _ := f.m.PendingAudit()
	if lacksEvicted := cursor.SeenEvicting && pending.Why&kv.AuditListing != 0; lacksEvicted && !f.draft.Resumed {
		f.audits.loadDoubt = f.loadTo
	}
	if fn := f.cfg.Events.BeforeHydrated; fn != nil {
		fn()
	}
	f.updateStartAudit() // this commit may have made it due
	f.draft.Hydrated = true
	f.updateStatus() // a slow callback must not delay WaitHydrated
	f.stepStart(e)   // only now may Open return
	if fn := f.cfg.Events.Hydrated; fn != nil {
		fn(cursor)
	}
}

// settle compacts the store in the background after a bulk load. It only makes reads faster.
func (f *Follower) settle() {
	began := time.Now()
	if err := f.cfg.Store.Settle(f.ctx); err != nil && f.ctx.Err() == nil {
		f.cfg.Logger.Warn("fold: compacting the store after a load failed", "err", err)
		return
	}
	f.cfg.Logger.Debug("fold: store compacted", "took", time.Since(began))
}

// retryRejected calls Config.RetryRejected, and reports its end to the loop. If the watch ends first, the next one calls it again.
func (f *Follower) retryRejected() {
	retry, watch := f.retry, f.watch
	if watch == nil {
		return
	}
	f.wg.Go(func() {
		err := retry(f.ctx, injector{f: f, sweep: watch, retry: true})
		if errors.Is(err, errWatchGone) || f.ctx.Err() != nil {
			return
		}
		if err != nil {
			f.cfg.Logger.Warn("fold: the rejected values could not be tried again", "err", err)
		}
		f.post(rejectedRetried{})
	})
}
