package follower

import (
	"errors"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
)

// maxReminderPause is the longest time between the warnings about one outage.
const maxReminderPause = 10 * time.Minute

// outageLog records what has been logged since the last watch ended.
type outageLog struct {
	since, next time.Time
	warnings    int
	fault       string // the last one that was logged; see faultOf
}

// due reports whether a failure gets a warning. The first one does, and so does a new fault. The others get ever rarer reminders.
func (o *outageLog) due(err error, now time.Time) bool {
	if fault := faultOf(err); fault != "" && fault != o.fault {
		o.fault = fault
	} else if now.Before(o.next) {
		return false
	}
	if o.warnings == 0 {
		o.since = now
	}
	o.next = now.Add(backoff.Double(outage.Short, o.warnings, maxReminderPause))
	o.warnings++
	return true
}

// faultOf names a cause of err that a restart of NATS does not explain, or returns "".
func faultOf(err error) string {
	if d, ok := errors.AsType[denial](err); ok && d.Denied() {
		return d.Hint()
	}
	if errors.As(err, new(*settle.BehindError)) {
		return "mirror behind"
	}
	for _, fault := range []error{kv.ErrBucketNotFound, kv.ErrLogReplaced, kv.ErrLogRewound, kv.ErrCursorExpired} {
		if errors.Is(err, fault) {
			return fault.Error()
		}
	}
	return ""
}

// denial is an error for a missing permission. Retrying helps only after an operator has followed its hint.
type denial interface {
	error
	Denied() bool
	Hint() string
}

// loginRefusal is an error for a login that the server has refused.
type loginRefusal interface {
	error
	LoginRefused() bool
}

// isRefusal reports whether err comes from a server that is up, and refuses the node's login or its request.
func isRefusal(err error) bool {
	if d, ok := errors.AsType[denial](err); ok && d.Denied() {
		return true
	}
	login, ok := errors.AsType[loginRefusal](err)
	return ok && login.LoginRefused()
}

// rebuildReason is an error with which a projection starts a repair.
type rebuildReason interface {
	error
	// Planned reports whether a change of the program is the cause, and not a fault.
	Planned() bool
}

// reportLost logs why there is no watch. A denial is logged with its hint, and ends the current calls of WaitHydrated.
func (f *Follower) reportLost(what string, err error) {
	if r, ok := errors.AsType[rebuildReason](err); ok && r.Planned() {
		f.cfg.Logger.Info("fold: rebuilding the rows", "reason", err)
		return
	}
	if f.mayBeOverwritten(err) {
		f.draft.WatchErr = nil
		return
	}
	var attrs []any
	if d, ok := errors.AsType[denial](err); ok && d.Denied() {
		attrs, f.draft.denied = append(attrs, "hint", d.Hint()), &err
	} else if lost, ok := errors.AsType[*lostBucketError](err); ok {
		attrs = append(attrs, "hint", lost.hint)
	}
	f.warnOfOutage(what, err, attrs...)
}

// warnOfOutage logs a failure that leaves the fold without a watch, if a warning is due.
func (f *Follower) warnOfOutage(what string, err error, attrs ...any) {
	o := &f.draft.outage
	if !o.due(err, time.Now()) {
		return
	}
	if o.warnings > 1 {
		attrs = append(attrs, "down_for", time.Since(o.since).Round(time.Second))
	}
	f.cfg.Logger.Warn("fold: "+what, append([]any{"err", err}, attrs...)...)
}

// NoteConnectionClosed records that the fold can never reach its log again, although a new process could.
func (f *Follower) NoteConnectionClosed() { f.connectionClosed.Store(true) }

// ConnectionClosed reports whether NoteConnectionClosed was called.
func (f *Follower) ConnectionClosed() bool { return f.connectionClosed.Load() }
