package follower

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

// maxListings is how many listings of other nodes make an awaited audit hold back.
const maxListings = 4

// auditAtOnce requests an audit that holds up callers. It blocks until the server has room for it.
func (f *Follower) auditAtOnce() {
	if f.Status().Hydrated { // a start does not hold back, since an audit costs less than a first load
		f.awaitFewListings(f.ctx)
	}
	f.audits.awaited.Store(true)
	f.askAudit()
}

// awaitFewListings blocks while other nodes are listing the bucket, and for no longer than an urgent audit would wait.
// A listing shows as a consumer that the last poll did not count.
func (f *Follower) awaitFewListings(ctx context.Context) {
	nodes := func() int { return f.log.latest.Load().info.Consumers }
	if nodes() <= maxListings {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, rand.N(f.fleetListings()+1))
	defer cancel()
	for backoff.Sleep(ctx, rand.N(2*pace.Interval(pace.Guard, pace.Guard, nodes()))) == nil {
		if info, err := f.cfg.Watcher.Info(ctx); err == nil && info.Consumers < nodes()+maxListings {
			return
		}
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
		go f.auditAtOnce()
	}
	return f.WaitFor(ctx, 0, func(s *Status) (bool, error) {
		if now := s.startAudit; now.due && now.failed != earlier.failed {
			return false, *now.failed
		}
		return !s.startAudit.due, nil
	})
}
