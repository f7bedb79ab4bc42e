package follower

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// maxListings is how many listings of other nodes make an awaited audit hold back.
const maxListings = 4

// auditAtOnce requests an audit that holds up callers. Call awaitFewListings first.
func (f *Follower) auditAtOnce() {
	f.audits.awaited.Store(true)
	f.askAudit()
}

// awaitFewListings blocks while other nodes are listing the bucket, and for no longer than an urgent audit would wait.
// A listing shows as a consumer that the last poll did not count. One that outlasts a listing is taken for a node that has joined.
func (f *Follower) awaitFewListings(ctx context.Context) {
	counted, countedAt := f.log.latest.Load().info.Consumers, time.Now()
	if counted <= maxListings {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, jitter.Below(f.fleetListings()+1))
	defer cancel()
	for backoff.Sleep(ctx, jitter.Below(2*pace.Interval(pace.Guard, pace.Guard, counted))) == nil {
		info, err := f.cfg.Watcher.Info(ctx)
		if err != nil {
			continue
		}
		if info.Consumers < counted+maxListings {
			return
		}
		if time.Since(countedAt) >= pace.Listings(maxListings, info.Subjects) {
			counted, countedAt = info.Consumers, time.Now()
		}
	}
}

// askStartAudit requests the start's audit once the server has room, unless it has run by then.
func (f *Follower) askStartAudit() {
	f.awaitFewListings(f.ctx)
	if f.Status().startAudit.due {
		f.auditAtOnce()
	}
}

// startAuditState is about the audit that is pending when a restarted fold has caught up. Sync waits for that one, since a
// short run would never get to it.
type startAuditState struct {
	due    bool
	failed *error // of the latest attempt; each has its own address
}

// updateStartAudit makes the start's audit due until the fold is hydrated, and afterwards only ends it.
func (f *Follower) updateStartAudit() {
	s := &f.draft
	pending, unproven := f.m.PendingAudit()
	starting := !s.Hydrated && s.Resumed && f.audits.ended.IsZero() && f.cfg.Limits.CanRepair && f.cfg.Repair.AuditEvery >= 0
	s.startAudit.due = (starting || s.startAudit.due) && pending.Why&kv.AuditMarkers != 0 && !unproven
}

// audited records the result of an audit that was not canceled.
func (s *startAuditState) audited(in machine.Audited) {
	_, hopeless := errors.AsType[*repair.EmptyValueError](in.Err)
	switch {
	case in.Err == nil, hopeless:
		s.due = false
	case in.Contradiction == nil: // otherwise a repair follows
		s.failed = &in.Err
	}
}

// waitStartAudit blocks while the start's audit is due. It fails like WaitSettled, or with the next error of that audit.
func (f *Follower) waitStartAudit(ctx context.Context) error {
	earlier := f.Status().startAudit
	if !earlier.due {
		return nil
	}
	if !f.audits.syncAsked.Swap(true) {
		go f.askStartAudit()
	}
	return f.WaitFor(ctx, 0, func(s *Status) (bool, error) {
		if now := s.startAudit; now.due && now.failed != earlier.failed {
			return false, *now.failed
		}
		return !s.startAudit.due, nil
	})
}
