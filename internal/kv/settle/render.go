package settle

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/runtime/protocol"
)

// This file has the decisions about a function of Render: whether it has loaded a change, and whether it must be called
// although the tables may not be consistent.

// Position identifies a settled revision. A repair increments Epoch, because it may switch to a re-created bucket.
type Position struct{ Epoch, Settled uint64 }

// RenderCalls tracks the snapshots of one function. The zero value means that it has not been called.
type RenderCalls struct{ running, succeeded, failed coverage }

// coverage says which changes a snapshot has.
type coverage struct {
	taken bool
	// current is true if the function's tables have not changed since. Otherwise it has the changes up to upTo.
	current bool
	upTo    Position
}

func (c coverage) changed(before Position) coverage {
	if c.current {
		c.current, c.upTo = false, before
	}
	return c
}

func (c coverage) has(p Position) bool {
	return c.current || c.taken && c.upTo.Epoch == p.Epoch && c.upTo.Settled >= p.Settled
}

// Begin records that a snapshot is about to be taken.
func (c RenderCalls) Begin() RenderCalls {
	c.running = coverage{taken: true, current: true}
	return c
}

// Changed records a commit that has changed the function's tables. before is the fold's position without that commit.
// It must be called before the fold reports the commit.
func (c RenderCalls) Changed(before Position) RenderCalls {
	return RenderCalls{c.running.changed(before), c.succeeded.changed(before), c.failed.changed(before)}
}

// End records the result of the call with the last snapshot. A failure is recorded only if RenderFailures.Lasting.
func (c RenderCalls) End(succeeded bool) RenderCalls {
	if succeeded {
		return RenderCalls{succeeded: c.running}
	}
	return RenderCalls{succeeded: c.succeeded, failed: c.running}
}

// Serves decides whether the function has loaded the changes up to a position, which the tables have reached.
func (c RenderCalls) Serves(p Position) protocol.Serving {
	switch {
	case c.succeeded.has(p):
		return protocol.ServingYes
	case c.failed.has(p):
		return protocol.ServingFailed
	}
	return protocol.ServingBehind
}

// refusalAfter is how long a function must keep failing before that fails a wait. It leaves time for three retries.
const refusalAfter = 5 * time.Second

// FailureIsRecent reports whether a call that failed so long ago may fail a wait. After that the wait needs a new call,
// since the proxy may have recovered during the backoff.
func FailureIsRecent(ago time.Duration) bool { return ago < 2*time.Second }

// RenderFailures tracks the failed calls since a function's last success.
type RenderFailures struct {
	// Count is the number since the last change of the tables.
	Count int
	// Lasting is true if retries have not helped.
	Lasting bool
	since   time.Time
}

// Failed records a failed call.
func (f RenderFailures) Failed(now time.Time) RenderFailures {
	if f.since.IsZero() {
		f.since = now
	}
	f.Count, f.Lasting = f.Count+1, now.Sub(f.since) >= refusalAfter
	return f
}

// TimedOut records a call that has run out of time. A slow or stopped proxy has not refused anything, so such a
// failure never lasts.
func (f RenderFailures) TimedOut() RenderFailures { return RenderFailures{Count: f.Count + 1} }

// LimitPause shortens the pause before a retry, so that a wait learns on time whether the failure lasts.
func (f RenderFailures) LimitPause(pause time.Duration, now time.Time) time.Duration {
	if f.Lasting || f.since.IsZero() {
		return pause
	}
	return min(pause, f.since.Add(refusalAfter).Sub(now))
}

// Changed records that the next call gets other rows. After a lasting failure they get retries of their own. Before it
// the time runs on, or a failure on a busy table would never last.
func (f RenderFailures) Changed() RenderFailures {
	if f.Lasting {
		return RenderFailures{}
	}
	return RenderFailures{since: f.since}
}

// FleetWaits counts the running waits for the fleet that one call of a function has made.
type FleetWaits struct{ n atomic.Int32 }

type fleetWaitsKey struct{}

// Context returns a context whose waits count in w.
func (w *FleetWaits) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, fleetWaitsKey{}, w)
}

// Any reports whether a wait is running. w may be nil.
func (w *FleetWaits) Any() bool { return w != nil && w.n.Load() > 0 }

// BeginFleetWait reports whether ctx is that of a function of Render. If so, the wait counts until end is called.
func BeginFleetWait(ctx context.Context) (fromRender bool, end func()) {
	w, ok := ctx.Value(fleetWaitsKey{}).(*FleetWaits)
	if !ok {
		return false, func() {}
	}
	w.n.Add(1)
	return true, func() { w.n.Add(-1) }
}

const (
	// busyPatience is how long a function waits for consistent tables while the fold can't keep up with busy keys.
	busyPatience = 5 * time.Second
	// outagePatience is how long it waits for them while no update is committed.
	outagePatience = 30 * time.Second
	// connectPatience replaces it if waiting gains little. It gives the first watch time to open.
	connectPatience = time.Second
)

// RenderWait describes a function that waits because the tables may have a state that the bucket never had.
type RenderWait struct {
	// Idle is the time without a committed update. It goes on across the retries of a failed call.
	Waited, Idle time.Duration
	// Applied counts the updates that were committed meanwhile, and Backlog is the most that were pending.
	Applied, Backlog uint64
	Replaces         bool // the function's output probably exists, from an earlier call or process
	Repairing        bool // a repair or a first load is running
	CutOff           bool // the fold has no watch, its commits fail, or its mirror has lost its origin
	Drained          bool // the fold has all that its watch can deliver, and no mirror is known to lack more
}

// RenderAnyway reports whether waiting longer would starve the function. A backlog ends by itself, however long it is,
// as long as it moves. A fold that has applied twice its backlog is following keys that are written all the time.
func RenderAnyway(w RenderWait) bool {
	switch {
	case w.Repairing:
		return false
	case w.CutOff && (w.Drained || !w.Replaces):
		return w.Idle >= connectPatience
	}
	busy := !w.CutOff && w.Waited >= busyPatience && w.Applied > 2*w.Backlog
	return busy || w.Idle >= outagePatience
}
