package follower

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
)

// Cleaners remove the delete markers of tables that have an owner (package trim). A marker can be gone before a late watch has
// delivered it:
//
//	revision 7   a = 1                 ◄ the cursor of a node that is cut off for a minute
//	revision 8   delete a              removed early, since the bucket is nearly full
//	revision 9   a cleaner's record    "markers up to 8 are removed"
//
// The node comes back and receives only 9. Without this code revision 9 would be settled, while reads still see key a until a
// later audit.
//
// So when a late watch skips revisions, the settled revision stops rising until they are checked. The check is a read of the
// bucket's state. Only if that gives evidence of a removal does an audit follow. Here the record covers revision 8, so an audit
// removes the row before the settled revision moves on. The machine holds the gaps. This file finds them and runs the checks.

// gapChecks holds the settings and times of the checks. It belongs to the loop, except for on and the atomics.
type gapChecks struct {
	on bool // a table has an owner, and audits are possible
	// caughtUp is a time at which the log had nothing that the fold has not committed since, in Unix nanoseconds. 0 is unknown.
	caughtUp atomic.Int64
	// audited is set once a check has called for an audit.
	audited atomic.Bool

	notBefore time.Time // for the next check
}

// watchLateGaps turns the checks on if the fold needs them.
func (f *Follower) watchLateGaps() {
	f.late.on = f.cfg.Tables.OfSession != nil && f.auditEvery() >= 0
	if f.draft.Settled < f.draft.Cursor.Revision() { // the last run may have ended before a check
		f.inherited.Gap = f.unwatchedGap(f.draft.Settled + 1)
	}
}

// away returns the longest that the fold can have been behind. It uses the wall clock, which runs on while a machine sleeps.
func (g *gapChecks) away() time.Duration { return time.Since(time.Unix(0, g.caughtUp.Load())) }

// caughtUpRecord returns the value of metaCaughtUp to commit with a cursor.
func (f *Follower) caughtUpRecord(cursor kv.Cursor) string {
	g := &f.late
	if !g.on || (trim.Gap{Age: f.m.Doubts().GapAge()}).Old() {
		return ""
	}
	at := g.caughtUp.Load()
	if ow := f.watch; ow != nil && (ow.after.IsNone() || cursor.Revision() >= ow.reading.info.Last) {
		at = max(at, ow.reading.at.UnixNano())
	}
	return strconv.FormatInt(at-at%int64(time.Minute), 10)
}

// observeLateGap adds to ow.misses.late what a delivery has skipped. before is ow.gaps as it was before the delivery.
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
		ow.misses.late = ow.misses.late.Merge(gap)
	}
}

// mayTrimEarly reports whether cleaners can have a reason to remove markers early. It sends no request.
func (f *Follower) mayTrimEarly() bool {
	log, ok := trim.LogOf(f.cfg.Watcher).(trim.Limits)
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

// lateGap returns a gap for the machine, with the settled revision before it. It is zero if no check is needed.
func (f *Follower) lateGap(gap trim.Gap, settled uint64) machine.Gap {
	if gap.First == 0 || !f.late.on || !f.log.markerRules().Purge {
		return machine.Gap{}
	}
	return machine.Gap{First: gap.First, Age: gap.Age, Settled: settled}
}

// unwatchedGap returns the gap of the revisions from first on, which the fold has passed without a watch.
func (f *Follower) unwatchedGap(first uint64) machine.Gap {
	return f.lateGap(trim.Gap{First: first, Age: f.late.away()}, f.draft.Settled)
}

// wholeLogGap returns a gap of all revisions, so old that only an audit clears it.
func (f *Follower) wholeLogGap() machine.Gap { return f.lateGap(trim.Gap{First: 1, Age: trim.Life}, 0) }

// gapsCleared starts the next check, if there is one, and stores the settled revision.
func (f *Follower) gapsCleared(next machine.Gap) {
	f.late.notBefore = time.Now().Add(pace.Jitter(pace.Interval(0, pace.Guard, f.log.latest.Load().info.Consumers)))
	if next.First != 0 {
		f.checkGap(next)
	}
	f.commitRecords()
	f.checkHydrated()
}

// checkGap checks a gap in the background.
func (f *Follower) checkGap(gap machine.Gap) {
	head, checkAt := max(f.draft.Head, f.draft.Cursor.Revision()), f.late.notBefore
	if now := time.Now(); f.draft.Hydrated && checkAt.Before(now) { // all nodes see a gap at the same moment
		checkAt = now.Add(jitter.Below(pace.Interval(0, pace.Guard, f.log.latest.Load().info.Consumers) + 1))
	}
	f.wg.Go(func() {
		if backoff.Sleep(f.ctx, time.Until(checkAt)) != nil {
			return
		}
		if f.hasAllMarkers(trim.Gap{First: gap.First, Age: gap.Age}, head) {
			f.post(input{machine.GapChecked{Number: gap.Number}})
		} else {
			f.late.audited.Store(true)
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
