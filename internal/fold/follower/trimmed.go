package follower

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// A cleaner may remove a delete marker before a late watch has delivered it. So when a late watch skips revisions, the settled
// revision stops rising until they are checked. Usually the bucket's state shows that no marker can be gone. Otherwise the check
// is an audit.

// lateGaps holds the gaps that are not checked yet. It belongs to the loop, except for on and caughtUp.
type lateGaps struct {
	on bool // a table has an owner, and audits are possible
	// caughtUp is a time at which the log had nothing that the fold has not received since.
	caughtUp atomic.Pointer[time.Time]

	count     uint64    // of all gaps so far
	checking  *lateGap  // may be nil
	waiting   *lateGap  // all later ones, merged; may be nil
	notBefore time.Time // for the next check
}

type lateGap struct {
	number  uint64 // of the last gap that it includes
	first   uint64 // the lowest revision that may have been skipped
	settled uint64 // the settled revision before it
}

// limit returns the part of a settled revision that no unchecked gap affects.
func (g *lateGaps) limit(settled uint64) uint64 {
	if g.checking == nil {
		return settled
	}
	return min(settled, g.checking.settled)
}

// watchLateGaps turns the checks on if the fold needs them.
func (f *Follower) watchLateGaps() {
	f.late.on = f.cfg.Tables.OfSession != nil && f.auditEvery() >= 0
	f.late.caughtUp.Store(new(time.Now()))
	if f.draft.Settled < f.draft.Cursor.Revision() { // the last run may have ended before a check
		f.addLateGap(f.draft.Settled + 1)
	}
}

// isLate reports whether a marker may have come and gone before a delivery.
func (f *Follower) isLate(ow *openWatch, updates []kv.Update, d *kv.Delivery) bool {
	latest, opened := f.log.latest.Load(), ow.reading
	if d.Behind || ow.reported < opened.info.Last && !ow.after.IsNone() {
		return true
	}
	if len(updates) > 0 && !latest.info.ServerTime.IsZero() {
		age := latest.info.ServerTime.Add(time.Since(latest.at)).Sub(updates[0].Time())
		if trim.MayHaveMissed(min(age, time.Since(opened.at)), trim.ShortLife) {
			return true
		}
	}
	caughtUp := *f.late.caughtUp.Load()
	took := max(time.Since(caughtUp), time.Since(caughtUp.Round(0))) // the monotonic clock stops while a machine sleeps
	return trim.MayHaveMissed(took, trim.Life(latest.info.Consumers))
}

// observeLateGap sets ow.lateFrom if a delivery is late and may have skipped a revision in scope. before is ow.gaps as it was
// before the delivery.
func (f *Follower) observeLateGap(ow *openWatch, before *gapDetector, updates []kv.Update, d *kv.Delivery) {
	if !f.late.on {
		return
	}
	late, passed := f.isLate(ow, updates, d), ow.gaps.next-before.next
	if passed == 0 {
		ow.late = ow.late || late
		return
	}
	// The delay of one delivery also delays the request for the next, whose updates may be new.
	if (late || ow.late) && (ow.gaps.filtered || ow.gaps.skipped != before.skipped) {
		ow.lateFrom = cmp.Or(ow.lateFrom, before.next)
	}
	ow.late = late
}

// addLateGap records that markers from revision first on may be gone. It does nothing if first is 0.
func (f *Follower) addLateGap(first uint64) {
	g := &f.late
	if first == 0 || !g.on || !f.log.markerRules().Purge {
		return
	}
	if g.waiting == nil {
		g.waiting = &lateGap{first: first, settled: f.draft.Settled}
	}
	g.count++
	g.waiting.number, g.waiting.first = g.count, min(g.waiting.first, first)
	f.checkNextGap()
}

// restartLateGaps replaces the unchecked gaps by one that covers the whole log, since their revisions may be another log's.
func (f *Follower) restartLateGaps() {
	if g := &f.late; g.checking != nil {
		g.checking, g.waiting = nil, nil
		f.addLateGap(1)
	}
}

// gapsChecked drops the gaps up to a number.
func (f *Follower) gapsChecked(number uint64) {
	g := &f.late
	if g.checking == nil || g.checking.number > number {
		return
	}
	g.checking = nil
	if g.waiting != nil && g.waiting.number <= number {
		g.waiting = nil
	}
	g.notBefore = time.Now().Add(pace.Jitter(pace.Interval(0, pace.Guard, f.log.latest.Load().info.Consumers)))
	f.checkNextGap()
	f.commitRecords()
	f.checkHydrated()
}

// checkNextGap starts a check unless one is running.
func (f *Follower) checkNextGap() {
	g := &f.late
	if g.checking != nil || g.waiting == nil {
		return
	}
	g.checking, g.waiting = g.waiting, nil
	gap, head, checkAt := *g.checking, max(f.draft.Head, f.draft.Cursor.Revision()), g.notBefore
	auditAt := f.audits.ended.Add(routineShare * f.audits.took)
	f.wg.Go(func() {
		if backoff.Sleep(f.ctx, time.Until(checkAt)) != nil {
			return
		}
		if f.hasAllMarkers(gap.first, head) {
			f.post(event{checked: gap.number})
		} else if backoff.Sleep(f.ctx, time.Until(auditAt)) == nil {
			f.askAudit()
		}
	})
}

// hasAllMarkers reports whether the bucket's state proves that no cleaner has removed a marker from revision first on. The log
// is known to have reached head.
func (f *Follower) hasAllMarkers(first, head uint64) bool {
	log := trim.LogOf(f.cfg.Watcher)
	if log == nil || f.log.latest.Load().info.Mirror { // State would wait for an origin that may be out of reach
		return false
	}
	state, err := log.State(f.ctx)
	return err == nil && state.Last >= head && !trim.MayHaveRemoved(state, first)
}
