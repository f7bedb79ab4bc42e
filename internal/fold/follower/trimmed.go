package follower

import (
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// A delete marker can be removed before a late watch has delivered it. So when a late watch skips revisions, the settled
// revision stops rising until they are checked. The check is a read of the bucket's state. Only if that gives evidence of a
// removal does an audit follow.

// lateGaps holds the gaps that are not checked yet. It belongs to the loop, except for on and caughtUp.
type lateGaps struct {
	on bool // a table has an owner, and audits are possible
	// caughtUp is a time at which the log had nothing that the fold has not committed since, in Unix nanoseconds. 0 is unknown.
	caughtUp atomic.Int64

	count     uint64    // of all gaps so far
	checking  *lateGap  // may be nil
	waiting   *lateGap  // all later ones, merged; may be nil
	notBefore time.Time // for the next check
}

type lateGap struct {
	trim.Gap
	number  uint64 // of the last gap that it includes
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
	if f.draft.Settled < f.draft.Cursor.Revision() { // the last run may have ended before a check
		f.addLateGap(f.draft.Settled + 1)
	}
}

// away returns the longest that the fold can have been behind. It uses the wall clock, which runs on while a machine sleeps.
func (g *lateGaps) away() time.Duration { return time.Since(time.Unix(0, g.caughtUp.Load())) }

// caughtUpRecord returns the value of metaCaughtUp to commit with a cursor.
func (f *Follower) caughtUpRecord(cursor kv.Cursor) string {
	g := &f.late
	if !g.on || g.checking != nil && g.checking.Old() || g.waiting != nil && g.waiting.Old() {
		return ""
	}
	at := g.caughtUp.Load()
	if ow := f.watch; ow != nil && (ow.after.IsNone() || cursor.Revision() >= ow.reading.info.Last) {
		at = max(at, ow.reading.at.UnixNano())
	}
	return strconv.FormatInt(at-at%int64(time.Minute), 10)
}

// observeLateGap adds to ow.late what a delivery has skipped. before is ow.gaps as it was before the delivery.
func (f *Follower) observeLateGap(ow *openWatch, before *gapDetector, updates []kv.Update) {
	if !f.late.on {
		return
	}
	gap := trim.Gap{First: before.next, Age: f.late.away()}
	previous := before.lastNano // what was skipped was written after this
	for i := range updates {
		if updates[i].Version.Seq() == gap.First {
			gap.First, previous = gap.First+1, updates[i].UnixNano
		}
	}
	if gap.First >= ow.gaps.next {
		return
	}
	if gap.First > ow.reading.info.Last {
		gap.Age = min(gap.Age, time.Since(ow.reading.at.Round(0)))
	}
	// A reading that arrived late makes a message look younger, so two are compared.
	gap.Age = min(gap.Age, max(ow.reading.ageOf(previous), f.log.latest.Load().ageOf(previous)))
	if gap.Fresh() {
		return
	}
	// A watch with a filter skips the revisions of other keys all day.
	ordinary := before.filtered && gap.First > ow.reading.info.Last && !ow.behind
	if !ordinary || gap.Old() || f.mayTrimEarly() {
		ow.late = ow.late.Merge(gap)
	}
}

// mayTrimEarly reports whether cleaners can have a reason to remove markers early. It sends no request.
func (f *Follower) mayTrimEarly() bool {
	log, ok := trim.LogOf(f.cfg.Watcher).(interface{ Unlimited() bool })
	return !ok || !log.Unlimited()
}

// ageOf returns the age of a timestamp by the server's clock, or by the local one if the server has not reported its time.
func (r *reading) ageOf(unixNano int64) time.Duration {
	now := time.Now()
	if !r.info.ServerTime.IsZero() {
		now = r.info.ServerTime.Add(now.Sub(r.at.Round(0)))
	}
	return now.Sub(time.Unix(0, unixNano))
}

// addLateGap has the revisions from first on checked, which the fold has passed without a watch.
func (f *Follower) addLateGap(first uint64) { f.checkGap(trim.Gap{First: first, Age: f.late.away()}) }

// checkGap holds the settled revision until a gap is checked. It does nothing for the zero Gap.
func (f *Follower) checkGap(gap trim.Gap) {
	g := &f.late
	if gap.First == 0 || !g.on || !f.log.markerRules().Purge {
		return
	}
	if g.waiting == nil {
		g.waiting = &lateGap{settled: f.draft.Settled}
	}
	g.count++
	g.waiting.number, g.waiting.Gap = g.count, g.waiting.Merge(gap)
	f.checkNextGap()
}

// restartLateGaps replaces the unchecked gaps by one that covers the whole log, since their revisions may be another log's.
func (f *Follower) restartLateGaps() {
	if g := &f.late; g.checking != nil {
		g.checking, g.waiting = nil, nil
		f.checkGap(trim.Gap{First: 1, Age: trim.Life})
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
	if now := time.Now(); f.hydrated && checkAt.Before(now) { // all nodes see a gap at the same moment
		checkAt = now.Add(rand.N(pace.Interval(0, pace.Guard, f.log.latest.Load().info.Consumers) + 1))
	}
	f.wg.Go(func() {
		if backoff.Sleep(f.ctx, time.Until(checkAt)) != nil {
			return
		}
		if f.hasAllMarkers(gap.Gap, head) {
			f.post(event{checked: gap.number})
		} else {
			f.awaitFewListings(f.ctx)
			f.auditAtOnce()
		}
	})
}

// hasAllMarkers reports whether there is no evidence that a gap has lost a marker. The log is known to have reached head.
// A failed read is no evidence, so it is repeated.
func (f *Follower) hasAllMarkers(gap trim.Gap, head uint64) bool {
	log := trim.LogOf(f.cfg.Watcher)
	if log == nil {
		return false
	}
	for attempt := 0; ; attempt++ {
		if state, err := log.LocalState(f.ctx); err == nil {
			return state.Last >= head && !gap.Doubted(state)
		}
		pause := pace.Interval(retryPause(attempt), pace.Guard, f.log.latest.Load().info.Consumers)
		if backoff.Sleep(f.ctx, pace.Jitter(pause)) != nil {
			return false
		}
	}
}
