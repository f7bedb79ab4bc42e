package follower

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// With KeepRetrying, a refused repair does not end the follower. It reports itself as stopped until an operator writes a
// repair.Permit, until the source has a usable artifact, or until its own bucket is back. To the machine that is a slow
// repair that fails.

const (
	permitPoll       = 500 * time.Millisecond
	maxRestorePause  = time.Minute
	leastBucketPause = 5 * time.Second
	leastMirrorPause = 100 * time.Millisecond
)

var (
	errPermitted    = errors.New("an operator has permitted the node to replace its rows")
	errRestoreAgain = errors.New("looking for an artifact again")
	errBucketBack   = errors.New("the bucket that the store has followed is back")
	errBucketFilled = errors.New("the new bucket is refilled")
)

// permit returns the store's permit, or the zero value. The repair's report names an unreadable one.
func (f *Follower) permit() repair.Permit {
	p, _ := repair.ReadPermit(f.storePath)
	return p
}

// awaitRemedy reports a refusal, and ends the repair once another attempt may succeed. tried is the permit that the
// refused attempt had, and refusals the number of those before it.
func (f *Follower) awaitRemedy(err error, report *repair.Report, tried repair.Permit, refusals int) {
	if f.awaitsRefill() {
		err = &awaitedRefillError{err, &f.refill.shown}
	}
	f.post(repairRefused{err: err, report: report, permit: tried})
	var again, lookForBucket <-chan time.Time
	bucketPause := func() <-chan time.Time {
		return time.After(pace.Jitter(pace.Interval(leastBucketPause, pace.Guard, f.waitingNodes())))
	}
	switch e, ok := errors.AsType[*repair.RefusedError](err); {
	case ok && e.Plan == protocol.PlanRestore:
		again = time.After(backoff.Double(time.Second, refusals, maxRestorePause))
	case ok && e.Cause == protocol.CauseReplaced, ok && isLogChange(e.Cause) && f.inMemory():
		lookForBucket = bucketPause()
	}
	for poll := time.Tick(permitPoll); ; {
		select {
		case <-poll:
			if p := f.permit(); p != tried && p != (repair.Permit{}) {
				f.post(remedyFound{errPermitted})
				return
			}
		case <-again:
			f.post(remedyFound{errRestoreAgain})
			return
		case <-lookForBucket:
			info, ok := f.currentLog()
			switch {
			case !ok:
			case !errors.Is(err, kv.ErrLogRewound) && info.Created.UnixNano() == f.log.getIdentity().CreatedUnixNano:
				f.refill.forget()
				f.post(remedyFound{errBucketBack})
				return
			case f.awaitsRefill() && f.isRefilled(info):
				f.post(remedyFound{errBucketFilled})
				return
			}
			lookForBucket = bucketPause()
			if ok && f.awaitsRefill() && f.refill.awaitsNoLag(info) {
				lookForBucket = time.After(pace.Jitter(pace.Interval(leastMirrorPause, pace.Guard, f.waitingNodes())))
			}
		case <-f.ctx.Done():
			return
		}
	}
}

// currentLog describes the log that the server has now. It does not hold up a permit for long.
func (f *Follower) currentLog() (_ kv.LogInfo, ok bool) {
	ctx, cancel := context.WithTimeout(f.ctx, closeTimeout)
	defer cancel()
	info, err := f.cfg.Watcher.Info(ctx)
	return info, err == nil
}

// refused records a refusal. Only the first of a series is logged.
func (f *Follower) refused(ev repairRefused) {
	f.repairs.refusals++
	keepReport(&f.draft.Repair, ev.report, f.cfg.Events.RepairDone)
	if f.draft.Err == nil {
		f.logDecisions("repair", ev.report)
		f.cfg.Logger.Error("fold: stopped applying updates", "revision", f.draft.Cursor.Revision(), "err", ev.err,
			"hint", failure.Hint(ev.err))
	}
	f.draft.Err, f.draft.refusedPermit = ev.err, ev.permit
	f.draft.noteLogChange(ev.err)
}

func (f *Follower) clearRefusal() { f.draft.Err, f.repairs.refusals = nil, 0 }

// openUnlessPermitted opens a watch, or fails so that a repair starts if a permit applies. A watch can open on a rewound
// log that only an audit had detected.
func (f *Follower) openUnlessPermitted(req kv.OpenRequest, adopted bool) (kv.Watch, error) {
	ctx := bucket.OnEarlyPull(f.ctx, f.expectBacklog)
	w, err := creatingBucket(f, func() (kv.Watch, error) { return f.cfg.Watcher.Open(ctx, req) })
	if err != nil {
		f.backlogDue.Store(nil)
	}
	if err != nil || adopted || req.After.IsNone() || !f.permit().Applies(req.After, req.Known, w.Info()) {
		return w, err
	}
	CloseWatch(f.ctx, w)
	return nil, fmt.Errorf("%w: %w", kv.ErrLogRewound, errPermitted)
}

// removePermit retires the permit of a fold that has caught up, whether it was used or not.
func (f *Follower) removePermit() {
	if f.permit() != (repair.Permit{}) {
		used := store.SidePath(f.storePath, layout.UsedPermitFile)
		if err := os.Rename(repair.PermitPath(f.storePath), used); err != nil {
			f.cfg.Logger.Warn("fold: removing the permit of fold adopt-log failed", "err", err)
			return
		}
	} else if !f.resumed && !f.draft.Hydrated {
		f.spendEarlierPermits()
	}
	f.repairs.adopted = false
}

// spendEarlierPermits records that a new store needs none of the fleet's permits so far. A later rewind of the log
// could make one seem to apply.
func (f *Follower) spendEarlierPermits() {
	log := f.log.latest.Load().info
	_, err := os.Stat(f.storePath)
	has := capability.Of(f.cfg.Store)
	isOnDisk := err == nil && !has.InMemory && has.Marks == nil
	if !isOnDisk || log.ServerTime.IsZero() {
		return
	}

	used := repair.Permit{ToLog: log.Created.UnixNano(), ServerTime: log.ServerTime.UnixNano()}
	text, _ := json.Marshal(used) // it can't fail
	// Without the file, the node judges such a permit by the times of its own messages.
	_ = fileowner.WriteFile(store.SidePath(f.storePath, layout.UsedPermitFile), text)
}
