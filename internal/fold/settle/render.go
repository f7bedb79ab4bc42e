package settle

import (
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

// End records the result of the call with the last snapshot.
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

const (
	// busyPatience is how long a function waits for consistent tables while the fold can't keep up with busy keys.
	busyPatience = 5 * time.Second
	// outagePatience is how long its first call waits for them while no updates can arrive.
	outagePatience = 30 * time.Second
	// connectPatience replaces it if the function has never run. It gives the first watch time to open.
	connectPatience = time.Second
)

// RenderWait describes a function that waits because the tables may have a state that the bucket never had.
type RenderWait struct {
	Waited time.Duration
	// Applied counts the updates that were committed meanwhile, and Backlog is the most that were pending.
	Applied, Backlog uint64
	First            bool // the function has not been called yet
	Replaces         bool // an earlier process has called it, so its output probably exists
	Repairing        bool // a repair or a first load is running
	CutOff           bool // the fold has no watch, or its mirror has lost its origin
}

// RenderAnyway reports whether waiting longer would starve the function. A backlog ends by itself, however long it is.
// A fold that has applied twice its backlog is following keys that are written all the time.
func RenderAnyway(w RenderWait) bool {
	switch {
	case w.Repairing:
		return false
	case w.CutOff:
		return w.First && (w.Waited >= outagePatience || w.Waited >= connectPatience && !w.Replaces)
	}
	return w.Waited >= busyPatience && w.Applied > 2*w.Backlog
}
