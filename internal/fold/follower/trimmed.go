package follower

import (
	"time"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// trimmedPause is the least time between two requests of a trimWatch. A large fleet or a slow audit raises it.
const trimmedPause = 10 * time.Second

// trimWatch requests an urgent audit when a cleaner may have removed a delete marker before the fold received it. A fold that
// keeps up requests none. It is nil unless a table has an owner.
type trimWatch struct {
	f     *Follower
	doubt chan struct{}

	// The last head that the poller has seen the fold reach, and when it was asked for.
	head  uint64
	asked time.Time
}

func newTrimWatch(f *Follower) *trimWatch {
	t := &trimWatch{f: f, doubt: make(chan struct{}, 1), asked: time.Now()}
	if f.draft.PendingAudit.Why&kv.AuditMarkers != 0 { // the last run has ended before its audit
		t.suspect()
	}
	return t
}

func (t *trimWatch) suspect() {
	select {
	case t.doubt <- struct{}{}:
	default:
	}
}

// reached records that the fold has caught up with a reading of the log. This finds every marker that stayed for trim.Life,
// whatever kept the fold from receiving it.
func (t *trimWatch) reached(asked time.Time, info kv.LogInfo) {
	if t == nil {
		return
	}
	took := max(time.Since(t.asked), time.Since(t.asked.Round(0))) // the monotonic clock stops while a machine sleeps
	if info.Last != t.head && trim.MayHaveMissed(took, trim.Life(info.Consumers)) {
		t.suspect()
	}
	t.head, t.asked = info.Last, asked
}

// observe looks for signs that a watch was too slow for trim.ShortLife, which is shorter than a poll. skips is true if the
// delivery may have passed a revision in scope.
func (t *trimWatch) observe(ow *openWatch, updates []kv.Update, d *kv.Delivery, skips bool) {
	if t == nil {
		return
	}
	latest, opened := t.f.log.latest.Load(), ow.reading
	late := d.Behind || ow.reported < opened.info.Last && !ow.after.IsNone()
	if len(updates) > 0 && !latest.info.ServerTime.IsZero() {
		age := latest.info.ServerTime.Add(time.Since(latest.at)).Sub(updates[0].Time())
		late = late || trim.MayHaveMissed(min(age, time.Since(opened.at)), trim.ShortLife)
	}
	if skips && (late || ow.late) {
		t.suspect()
	}
	ow.late = late
}

// run requests the audits until the follower ends. A doubt that arises in the pause after one waits for the next.
func (t *trimWatch) run() {
	f := t.f
	if f.wait(f.ctx, func(s *Status) bool { return s.Hydrated }) != nil {
		return
	}
	for {
		select {
		case <-t.doubt:
		case <-f.ctx.Done():
			return
		}
		// An audit that is running may have listed the bucket too early.
		for f.audits.running.Load() {
			if backoff.Sleep(f.ctx, 100*time.Millisecond) != nil {
				return
			}
		}
		select {
		case <-t.doubt: // this audit covers it
		default:
		}
		if !f.log.markerRules().Purge {
			continue
		}
		f.askAudit()
		pause := max(trimmedPause, routineShare*f.fleetListings())
		if last := f.Status().Audit; last != nil {
			pause = max(pause, routineShare*last.Ended.Sub(last.Began))
		}
		if backoff.Sleep(f.ctx, pause) != nil {
			return
		}
	}
}
