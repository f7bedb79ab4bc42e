package follower

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// retentionPoll is how often the log's retention settings are read; the check for purges reads them too. A limit that is
	// set and removed again between two reads goes unnoticed.
	retentionPoll = 60 * time.Second
	// auditShare limits the time spent auditing: the pause after an audit is at least this many times its duration.
	auditShare = 50
	// repairsAtOnce is how many repairs may succeed without a delivery after them before the next ones back off.
	repairsAtOnce = 3
)

// repairState tracks the running repair or audit.
type repairState struct {
	// Shared with the purge detector. auditing is set while an audit runs; auditNow skips the random delay of the first.
	auditing, auditNow atomic.Bool

	identity   *kv.LogIdentity // the last repair's result, until it is committed
	listed     uint64          // repair.Outcome.Listed of the last repair
	startedAt  kv.Cursor       // the cursor at which the last repair or audit started
	futile     int             // repairs that have succeeded since the last delivery or pause
	audit      uint64          // ID of the running audit; changes from any other are refused
	refusals   int             // in a row
	adopted    bool            // a log was adopted, and its permit may still exist
	stopAudit  context.CancelFunc
	auditEnded time.Time
	auditTook  time.Duration
}

func (f *Follower) newRepairer(audit uint64) *repair.Repairer {
	return repair.New(f.cfg.Reader, f.cfg.Store, injector{f, audit}, f.cfg.Scope, f.cfg.Repair)
}

// RepairProgress returns the progress of the running repair, or false if none runs.
func (f *Follower) RepairProgress() (repair.Progress, bool) {
	if f.repairer == nil {
		return repair.Progress{}, false
	}
	return f.repairer.Progress()
}

// startPolling starts the background checks that repairs and audits depend on.
func (f *Follower) startPolling() {
	if f.repairer == nil || f.cfg.Reader == nil {
		return
	}
	if f.cfg.Repair.AdoptNewLog {
		f.cfg.Logger.Warn("fold: AdoptNewLog is set: if the bucket is re-created, its contents will replace the local data")
	}
	if m := f.cfg.Repair.Mode; m == repair.Auto || m == repair.Relist {
		f.every(retentionPoll, func() { f.readRetention(false) })
	}
	f.detectPurges()
}

// every calls fn in the background once per period, until the loop ends.
func (f *Follower) every(period time.Duration, fn func()) {
	f.wg.Go(func() {
		t := time.NewTicker(period)
		defer t.Stop()
		for {
			select {
			case <-t.C:
				fn()
			case <-f.ctx.Done():
				return
			}
		}
	})
}

// readRetention reads the log's retention settings for the machine. After a failure the next poll tries again.
func (f *Follower) readRetention(relisted bool) {
	info, err := f.cfg.Watcher.Info(f.ctx)
	if err != nil {
		return
	}
	f.log.read(info)
	in := machine.RetentionRead{Evicted: protocol.HasEvicted(info.Retention.Protocol()), Head: info.Last}
	if relisted {
		in.AuditReasons, in.Whole = listingAudit(info), listingComplete(info)
	}
	f.post(event{in: in})
}

func (f *Follower) startRepair(e machine.Repair) {
	f.endAudit()
	f.repairs.startedAt = e.Committed
	f.draft.noteLogChange(e.Err)
	q := repair.Request{Cursor: e.Committed, Known: f.log.getIdentity(), Owed: e.PendingAudit, Err: e.Err, Fits: f.cfg.Fits}
	switch e.End {
	case machine.EndNoCursor:
		q.Cause = protocol.CauseNoCursor
	case machine.EndLogChanged:
		if q.Cause = protocol.CauseRewound; errors.Is(e.Err, kv.ErrLogReplaced) {
			q.Cause = protocol.CauseReplaced
		}
	}
	if fn := f.cfg.Events.RepairStarted; fn != nil && e.Err != nil {
		fn(e.Err)
	}
	refusals, futile := f.repairs.refusals, f.repairs.futile
	f.wg.Go(func() {
		if futile >= repairsAtOnce {
			endsWithin(f.ctx.Done(), machine.Backoff(futile-repairsAtOnce))
		}
		report, permit := &repair.Report{}, f.permit()
		out, err := f.repairer.Repair(f.ctx, q, report)
		if report.Evicted {
			f.post(event{in: machine.RetentionRead{Evicted: true}})
		}
		ev := event{report: report}
		switch {
		case err == nil:
			ev.identity, ev.listed = &out.Known, out.Listed
			// Adopting a rewound log can change nothing but the samples.
			changed := out.Known.CreatedUnixNano != q.Known.CreatedUnixNano || !slices.Equal(out.Known.Samples, q.Known.Samples)
			ev.in = machine.Repaired{Cursor: out.Cursor, PendingAudit: out.Owed, Relist: out.Relist, NewLog: changed}
		case f.cfg.KeepRetrying && f.cfg.NewRepairer == nil && errors.Is(err, repair.ErrRefused):
			f.awaitRemedy(err, report, permit, refusals)
			return
		case finalRepairError(err):
			ev.in = machine.Repaired{Err: err}
		default:
			ev.in = machine.RepairFailed{Err: err}
		}
		f.post(ev)
	})
}

// finalRepairError reports whether retrying the repair would fail in the same way.
func finalRepairError(err error) bool {
	for _, final := range []error{repair.ErrRefused, store.ErrCorrupt, store.ErrFormat, store.ErrPoisoned, store.ErrClosed} {
		if errors.Is(err, final) {
			return true
		}
	}
	return false
}

func (f *Follower) repaired(in machine.Repaired, ev event) machine.Input {
	if in.Err == nil && f.missedEviction(in.Cursor) {
		ev.report.Error = errEvictedSince.Error()
		failed := machine.RepairFailed{Err: errEvictedSince}
		f.repairFailed(failed, ev)
		return failed
	}
	f.repairs.futile++
	f.repairs.identity, f.repairs.listed = ev.identity, ev.listed
	f.repairs.adopted = ev.report.Plan == protocol.PlanAdopt.String()
	f.clearRefusal()
	f.logReport(&f.draft.Repair, ev.report, f.cfg.Events.RepairDone, "repair", in.Err)
	return in
}

func (f *Follower) repairFailed(in machine.RepairFailed, ev event) {
	if in.Err == errPermitted {
		f.clearRefusal()
	}
	if ev.report == nil { // from awaitRemedy
		f.cfg.Logger.Info("fold: repairing again", "reason", in.Err)
		return
	}
	f.draft.WatchErr = in.Err
	keepReport(&f.draft.Repair, ev.report, f.cfg.Events.RepairDone)
	f.cfg.Logger.Warn("fold: repair failed; retrying", "err", in.Err)
}

// errEvictedSince fails a repair or an audit that assumed a complete listing, once an eviction has been seen.
var errEvictedSince = errors.New("the bucket evicted current values after the comparison began")

// missedEviction reports whether an eviction has been seen that c does not record.
func (f *Follower) missedEviction(c kv.Cursor) bool { return f.m.SeenEvicting() && !c.SeenEvicting }

// superseded returns an error if the changes of an audit, or with 0 of the repair, must be refused.
func (f *Follower) superseded(audit uint64) error {
	switch {
	case audit != 0 && audit != f.repairs.audit:
		return errAuditCanceled
	case f.missedEviction(f.repairs.startedAt):
		return errEvictedSince
	}
	return nil
}

// adoptIdentity switches to the log identity that a repair found, so that it is committed with the repair's cursor and
// no earlier. The last watch's position says nothing about that cursor, and is dropped.
func (f *Follower) adoptIdentity() {
	if f.repairs.identity != nil {
		f.log.setIdentity(*f.repairs.identity)
		f.draft.Head = 0 // it may be another log's
		f.repairs.identity, f.lostAt, f.watermark = nil, time.Time{}, kv.Watermark{}
	}
}

// logReport logs a report, keeps it for Status and passes it to the callback, unless there was nothing to do.
func (f *Follower) logReport(latest **repair.Report, r *repair.Report, callback func(*repair.Report), what string, err error) {
	if r == nil || r.Plan == "" && err == nil {
		return
	}
	switch {
	case err != nil:
		f.cfg.Logger.Error("fold: "+what+" failed", "report", r)
	case r.Plan == protocol.PlanAdopt.String() && !f.cfg.Repair.AdoptNewLog:
		f.cfg.Logger.Warn("fold: local data replaced from the bucket, as fold adopt-log permitted", "report", r)
	case r.Plan == protocol.PlanAdopt.String():
		f.cfg.Logger.Warn("fold: local data replaced from a new log; unset AdoptNewLog now", "report", r)
	default:
		f.cfg.Logger.Info("fold: "+what+" done", "report", r)
	}
	keepReport(latest, r, callback)
}

func keepReport(latest **repair.Report, r *repair.Report, callback func(*repair.Report)) {
	*latest = r
	if callback != nil {
		callback(r)
	}
}

// auditEvery returns the minimum time between audits; it is negative if they are off.
func (f *Follower) auditEvery() time.Duration {
	return cmp.Or(f.cfg.Repair.AuditEvery, repair.DefaultAuditEvery)
}

// auditPause returns the time until the next audit; it is negative if they are off.
func (f *Follower) auditPause() time.Duration {
	every := f.auditEvery()
	if every < 0 {
		return -1
	}
	if f.repairs.auditEnded.IsZero() && !f.repairs.auditNow.Load() {
		return time.Duration(rand.Int64N(int64(every) + 1))
	}
	next := f.repairs.auditEnded.Add(max(every, auditShare*f.repairs.auditTook))
	return max(time.Until(next), 0)
}

func (f *Follower) startAudit(e machine.Audit) {
	f.repairs.auditing.Store(true)
	f.repairs.audit++
	f.repairs.startedAt = e.Committed
	id := f.repairs.audit
	ctx, cancel := context.WithCancel(f.ctx)
	f.repairs.stopAudit = cancel
	auditor := f.newRepairer(id)
	q := repair.AuditRequest{Cursor: e.Committed, Known: f.log.getIdentity(), Owed: e.PendingAudit, WaitApplied: f.WaitApplied}
	f.wg.Go(func() {
		defer cancel()
		report := &repair.Report{}
		out, err := auditor.Audit(ctx, q, report)
		if report.Evicted {
			f.post(event{in: machine.RetentionRead{Evicted: true}})
		}
		in := machine.Audited{Before: out.Before, Unproven: err == nil && out.Plan == protocol.AuditUnproven, Err: err}
		if errors.Is(err, kv.ErrLogRewound) || errors.Is(err, kv.ErrLogReplaced) {
			in.Contradiction = err
		}
		f.post(event{in: in, report: report})
	})
}

// endAudit cancels the running audit. Either a repair starts, which covers it, or a new watch has opened, possibly on a
// log that has lost what the audit listed.
func (f *Follower) endAudit() {
	if f.repairs.stopAudit != nil {
		f.repairs.stopAudit()
		f.repairs.stopAudit = nil
		f.repairs.audit++
	}
}

func (f *Follower) audited(in machine.Audited, ev event) machine.Input {
	if in.Err == nil && !in.Unproven && f.missedEviction(f.repairs.startedAt) {
		in.Err = errEvictedSince
	}
	f.repairs.stopAudit = nil
	f.repairs.auditing.Store(false)
	f.repairs.auditEnded = time.Now()
	if ev.report != nil {
		f.repairs.auditTook = ev.report.Ended.Sub(ev.report.Began)
	}
	f.logReport(&f.draft.Audit, ev.report, f.cfg.Events.AuditDone, "audit", in.Err)
	return in
}

var errAuditCanceled = errors.New("audit canceled by a repair or a new watch")
