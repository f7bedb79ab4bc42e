// Package pace stretches the intervals of a fold with the size of its fleet, so that the load of all folds on a bucket's
// leader has a bound. The size is the number of the bucket's consumers. What a node does only on request is paced by the number of
// nodes that do it.
package pace

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/sys/jitter"
)

// The time that one node adds to an interval. The fleet's rate is its inverse.
const (
	// Poll paces the follower's reads of the log's state: 29 a second.
	Poll = 35 * time.Millisecond
	// Probe paces the probes of an idle watch. It is longer than Poll with its jitter, since a poll serves as a probe too.
	Probe = 50 * time.Millisecond
	// ReplicatedProbe replaces Probe where a leader can fail: 100 a second.
	ReplicatedProbe = 10 * time.Millisecond
	// Heartbeat paces the writes to a fleet's roster: 5 a second.
	Heartbeat = 200 * time.Millisecond
	// Guard paces the checks that updates after a gap wait for: 500 a second.
	Guard = 2 * time.Millisecond
)

// Interval returns share for each node, and at least least.
func Interval(least, share time.Duration, nodes int) time.Duration {
	return max(least, share*time.Duration(nodes))
}

// Listings returns the time in which each node can list a bucket once with half of a core of the server, which takes
// about 5 µs for a key.
func Listings(nodes int, keys uint64) time.Duration {
	return time.Duration(nodes) * (20*time.Millisecond + time.Duration(keys)*10*time.Microsecond)
}

// Jitter returns a random time within a fifth of d, which keeps nodes that started together from staying in step.
func Jitter(d time.Duration) time.Duration { return d - d/5 + jitter.Below(2*d/5+1) }

// Fleet estimates the size of a fleet. Its zero value is ready, and it is safe for concurrent use.
type Fleet struct {
	// Consumers returns the number of the bucket's consumers that the fold last read. It must not block. It may be nil.
	Consumers func() int

	seen atomic.Pointer[nodeCount]
}

// countLasts is how long a count of the fleet holds against lower ones. After an outage, not all nodes are back yet.
const countLasts = 5 * time.Minute

type nodeCount struct {
	n  int
	at time.Time
}

// Saw records the number of the bucket's consumers, for a task that has read it anyway.
func (f *Fleet) Saw(n int) {
	if last := f.seen.Load(); last == nil || n >= last.n || time.Since(last.at) >= countLasts {
		f.seen.Store(&nodeCount{n, time.Now()})
	}
}

// Nodes returns the size of the fleet, which is at least 1. It takes the higher of the fold's and the tasks' last readings, since
// one of them may date from a moment when many nodes were still connecting.
func (f *Fleet) Nodes() int {
	n := 1
	if seen := f.seen.Load(); seen != nil {
		n = max(n, seen.n)
	}
	if f.Consumers != nil {
		n = max(n, f.Consumers())
	}
	return n
}

// Align shortens a wait by less than step, so that it ends at a multiple of step on the wall clock. Requests of nodes whose
// clocks agree then reach a server together. Waking up costs an idle server about as much as a small request.
func Align(wait, step time.Duration) time.Duration {
	end := time.Now().Add(wait)
	return wait - end.Sub(end.Truncate(step))
}

type urgentKey struct{}

// Urgent marks the requests made with the returned context as those of a heartbeat with this TTL. A bucket may send them
// again on a second connection; see package hedge.
func Urgent(ctx context.Context, ttl time.Duration) context.Context {
	return context.WithValue(ctx, urgentKey{}, ttl)
}

// Urgency returns the TTL that was passed to Urgent, or 0.
func Urgency(ctx context.Context) time.Duration {
	ttl, _ := ctx.Value(urgentKey{}).(time.Duration)
	return ttl
}
