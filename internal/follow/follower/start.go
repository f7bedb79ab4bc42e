package follower

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// This file feeds the follower's events to package start, which makes the decisions.

// starter holds the state of the start. It is guarded by published.mu.
type starter struct {
	start.State
	ticking bool
	rebuild func() *Follower // see StartWait
}

// stepStart applies an event, and arms the next tick if one is needed. Any goroutine may call it.
func (f *Follower) stepStart(e start.Event) {
	p := &f.published
	p.mu.Lock()
	old := p.start.State
	now := old.Step(e)
	p.start.State = now
	if now.Returned != old.Returned {
		p.wake()
	}
	_, tick := e.(start.Tick)
	arm := now.NeedsTicks() && (tick || !p.start.ticking)
	p.start.ticking = arm || p.start.ticking && !tick
	p.mu.Unlock()

	if arm {
		time.AfterFunc(start.TickEvery, f.tick)
	}
	if tick && now.Stage == start.Stale && old.Stage != start.Stale {
		f.cfg.Logger.Warn("fold: not catching up with the bucket; serving the stored rows, which may be stale",
			"revision", f.Status().Cursor.Revision())
	}
}

func (f *Follower) starter() starter {
	f.published.mu.Lock()
	defer f.published.mu.Unlock()
	return f.published.start
}

// reportToStart passes on a status that has just been published.
func (f *Follower) reportToStart(s *Status) {
	if s.watch != nil {
		f.backlogDue.Store(nil)
	}
	repairing, refusal := s.Phase == machine.PhaseRepairing, isRefusal(s.WatchErr)
	r := start.Report{
		Refusal: refusal, Answer: s.watch != nil || s.queued || repairing || faultOf(s.WatchErr) != "",
		Repairing:  repairing,
		Rebuilding: repairing && f.cfg.Deriver != nil,
		Auditing:   f.late.audited.Load() && s.Settled < f.goal && f.draft.Settled >= f.goal,
		Head:       s.Head, Stopped: s.Phase == machine.PhaseStopped, Err: s.Err,
	}
	if s.Phase == machine.PhaseWaiting && (refusal || errors.Is(s.WatchErr, kv.ErrBucketNotFound)) {
		r.Blocked = s.WatchErr
	}
	if s.Failures > 0 {
		r.Commit = s.FlushErr
	}
	f.stepStart(r)
}

// tick samples what changes between the steps of the loop, which a callback may be holding up.
func (f *Follower) tick() {
	s, working := f.Status(), f
	if rebuild := f.starter().rebuild; rebuild != nil {
		if aside := rebuild(); aside != nil {
			working = aside
		}
	}
	before := f.progress
	f.noteProgress(&s)
	f.stepStart(start.Tick{
		Progress: f.progress != before || s.queued,
		Busy: s.Phase == machine.PhaseRepairing ||
			s.Failures == 0 && (s.watch != nil || f.cfg.Watchdog.Busy().Kind != ""),
		InUserCode: working.cfg.Watchdog.inUserCode(), Trouble: working.trouble(),
	})
}

// progress changes whenever a follower gets closer to the log. A watch that opens again and again is no progress.
type progress struct {
	opened            bool
	received, flushed uint64
	repair            repair.Progress
}

func (f *Follower) noteProgress(s *Status) {
	if s.watch != nil && s.Cursor.Revision() >= s.watch.info.Last {
		return // on a link that is too slow for the writes, the watch never settles
	}
	p := &f.progress
	p.opened, p.flushed = p.opened || s.watch != nil, s.flushed
	if s.whole != nil {
		p.received = max(p.received, s.whole.Received())
	}
	if r, running := f.RepairProgress(); running {
		p.repair, p.repair.Left = r, 0 // that grows while nothing happens
	}
}

// trouble returns the failure that the follower is retrying, or nil.
func (f *Follower) trouble() error {
	switch s := f.Status(); {
	case s.Failures > 0:
		return s.FlushErr
	case s.Phase == machine.PhaseWaiting && endOf(s.WatchErr) == machine.EndTransient: // others lead to a repair
		return s.WatchErr
	}
	return nil
}

// StartWait describes a call of WaitAtStart.
type StartWait struct {
	start.Wait
	// Audit adds an audit, which removes the rows that were purged without a marker.
	Audit bool
	// Rebuild returns the follower of a projection's running rebuild, or nil.
	Rebuild func() *Follower
}

// WaitAtStart waits until the follower is hydrated. If it gives up, it returns why. Only the first call waits.
func (f *Follower) WaitAtStart(ctx context.Context, w StartWait) error {
	if f.starter().Returned {
		return nil
	}
	f.published.mu.Lock()
	f.published.start.rebuild = w.Rebuild
	f.published.mu.Unlock()
	f.stepStart(w.Wait)
	if !w.Needed && f.starter().Waiting {
		probing, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			// The follower may be able to replace a lost bucket. And on a slow link, its watch may delay the answer.
			err := badrow.Answers(probing, f.cfg.Watcher)
			if err != nil && !errors.Is(err, kv.ErrBucketNotFound) && f.Status().watch == nil {
				f.stepStart(start.GiveUp{Err: err})
			}
		}()
	}
	if err := f.wait(ctx, func(*Status) bool { return f.published.start.Returned }); err != nil {
		f.stepStart(start.GiveUp{Err: err})
	}
	why := f.starter().Why
	if why == nil && w.Audit && f.auditEvery() >= 0 {
		f.auditAtStart(ctx)
	}
	return why
}

// auditAtStart asks for an audit, and waits a limited time for it.
func (f *Follower) auditAtStart(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, start.BusyPatience)
	defer cancel()
	before := f.Status()
	in := machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: before.Cursor.Revision()}
	if before.Cursor.SeenEvicting { // no audit could clear that reason
		in = machine.RetentionRead{Audit: true}
	}
	f.awaitFewListings(ctx)
	f.audits.awaited.Store(true)
	f.post(auditWanted{in})
	_ = f.wait(ctx, func(s *Status) bool { return s.Audit != before.Audit || s.watch == nil || s.Failures > 0 })
}
