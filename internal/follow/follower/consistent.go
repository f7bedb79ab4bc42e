package follower

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/settle"
)

// The rows are consistent if the log has had them all at one time. They are not while a skipped revision may hide a
// write that precedes a committed one, and not between the first change of a repair and the end of the catch-up after
// it.

// consistency tracks whether the rows are consistent.
type consistency struct {
	// phase is odd while the rows may be inconsistent. It changes before such a commit begins, so a reader that finds
	// one even value before and after it takes a snapshot has a consistent one.
	phase atomic.Uint64
	// wanted makes the watches end their deliveries at consistent points.
	wanted atomic.Bool

	// Owned by the loop.
	newest     uint64 // no committed update has a higher revision
	committing bool   // a commit has begun that leaves the rows inconsistent
	repaired   bool   // a repair has changed rows, and the follower has not caught up since
}

func (c *consistency) set(consistent bool) {
	if consistent != (c.phase.Load()%2 == 0) {
		c.phase.Add(1)
	}
}

func (c *consistency) reset() {
	c.newest = math.MaxUint64
	c.set(false)
}

// beginCommit notes the commit of the flush in progress.
func (f *Follower) beginCommit(cursor, settled uint64) {
	c := &f.consistency
	c.newest = min(c.newest, cursor)
	for _, b := range f.flush.batches {
		if b.Injected() {
			c.repaired = c.repaired || f.m.Phase() == machine.PhaseRepairing
		} else if n := len(b.Updates); n > 0 {
			c.newest = max(c.newest, b.Updates[n-1].Version.Seq())
		}
	}
	if c.committing = c.repaired || settled < c.newest; c.committing {
		c.set(false)
	}
}

// updateConsistency sets s.consistent from the other fields.
func (f *Follower) updateConsistency(s *Status) {
	c := &f.consistency
	c.repaired = c.repaired && (s.watch == nil || s.Cursor.Revision() < s.watch.info.Last)
	loading := !s.Resumed && !s.Hydrated
	s.consistent = !c.committing && !c.repaired && !loading && s.Settled >= min(c.newest, s.Cursor.Revision())
	s.repaired = c.repaired
	c.set(s.consistent)
}

// Position returns the settled revision with its epoch.
func (s *Status) Position() settle.Position {
	return settle.Position{Epoch: s.epoch, Settled: s.Settled}
}

// RenderHold is what AwaitConsistent keeps between the calls for one function of Render.
type RenderHold struct {
	// Replaces is as in settle.RenderWait.
	Replaces bool

	updates   uint64
	idleSince time.Time // when that count was first seen, or zero if the rows were consistent
}

// AwaitConsistent waits until the rows are consistent, or until settle.RenderAnyway ends the wait. It returns a
// function that reports whether they have been so ever since, or nil in the second case. It fails with ErrStopped or
// the error of ctx.
func (f *Follower) AwaitConsistent(ctx context.Context, h *RenderHold) (still func() bool, err error) {
	c := &f.consistency
	c.wanted.Store(true)
	var backlog uint64
	began, applied := time.Now(), f.Status().updates
	for seen := applied; ; {
		s, advanced := f.published.next()
		if phase := c.phase.Load(); phase%2 == 0 {
			h.idleSince = time.Time{}
			return func() bool { return c.phase.Load() == phase }, nil
		}
		w := settle.RenderWait{Replaces: h.Replaces || s.repaired, CutOff: s.watch == nil}
		var lag uint64
		if s.whole != nil {
			s.whole.Settle(s.Cursor.Revision())
			lag, w.CutOff = s.whole.Origin()
			w.Drained = lag == 0 && s.Pending == 0 && s.Failures == 0 && s.Cursor.Revision() >= s.watch.info.Last
		}
		w.CutOff = w.CutOff || s.Failures > 0
		w.Repairing = s.Phase == machine.PhaseRepairing || !s.Resumed && !s.Hydrated
		if w.Repairing || s.repaired {
			applied, seen = s.updates, s.updates
		}
		if w.Repairing || h.idleSince.IsZero() || h.updates != s.updates {
			h.updates, h.idleSince = s.updates, time.Now()
		}
		w.Idle = time.Since(h.idleSince)
		// Updates that the watch has held were not counted as pending.
		backlog, seen = max(backlog, s.Pending+lag+s.updates-seen), s.updates
		w.Waited, w.Applied, w.Backlog = time.Since(began), s.updates-applied, backlog
		if settle.RenderAnyway(w) {
			return nil, nil
		}
		select {
		case <-advanced:
		case <-time.After(settle.WantLasts / 2):
		case <-f.done:
			return nil, ErrStopped
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
