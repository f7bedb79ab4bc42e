// Package pace stretches the intervals of a fold with the size of its fleet, so that the load of all folds on a bucket's
// leader has a bound. The size is the number of the bucket's consumers. What a node does only on request is paced by the number of
// nodes that do it.
package pace

import (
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
