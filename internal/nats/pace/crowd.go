package pace

import (
	"maps"
	"sync"
	"time"
)

// Syncs returns a node's pause between readings of the confirmed head, while askers nodes read it. A node that asks alone does
// not pause. Together they make about 1,000 readings a second. If each stores a message, which every consumer receives, they
// also cause no more than about 100,000 deliveries a second.
func Syncs(askers, consumers int, stores bool) time.Duration {
	share := time.Millisecond
	if stores {
		share = max(share, time.Duration(consumers)*10*time.Microsecond)
	}
	return time.Duration(max(askers-1, 0)) * share
}

const (
	// A node counts as asking for two of its pauses after its last marker, within these bounds.
	askingFor, askingAtMost = time.Second, 5 * time.Minute
	// An answer is slow if it takes twice as long as at rest, and slowBy more.
	slowBy = time.Millisecond
	// restWindow is how long the quickest answer counts as the time at rest, at least. It changes with the server.
	restWindow = 30 * time.Second
	// The estimate from answer times rises by one factor after two slow answers in a row, and falls by the other after a quick one.
	crowdRises, crowdFalls = 4, 0.95
	// slowWeight is how many times each other node may count while the server is too slow for the usual rate of markers.
	slowWeight = 8
)

// Crowd estimates how many nodes are reading a bucket's confirmed head, for Syncs. A node that receives the others' markers counts
// their senders. A scoped node receives none, and a bucket with one replica has none, so the estimate also rises while the server
// answers slowly. The zero value is ready, and it is safe for concurrent use.
type Crowd struct {
	mu      sync.Mutex
	markers map[string]time.Time // when each sender's last one arrived
	pruneAt int                  // the size at which old senders are removed
	askers  int                  // the last estimate

	rest, restBefore time.Duration // the quickest answers of this window and of the one before
	windowEnds       time.Time
	wasSlow          bool
	slowed           float64 // the estimate from answer times
	askedAt          time.Time
	marker           uint64 // the revision of this node's last one
}

// Marker records a marker of another node.
func (c *Crowd) Marker(sender string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.markers == nil {
		c.markers = map[string]time.Time{}
	}
	c.markers[sender] = now
	if len(c.markers) > c.pruneAt {
		c.forget(now.Add(-askingAtMost))
		c.pruneAt = 2*len(c.markers) + 64
	}
}

func (c *Crowd) forget(before time.Time) {
	maps.DeleteFunc(c.markers, func(_ string, at time.Time) bool { return at.Before(before) })
}

// Answered records how long the server took for any reading of the head, confirmed or not.
func (c *Crowd) Answered(took time.Duration, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.windowEnds.IsZero() {
		c.rest = took
	}
	if now.After(c.windowEnds) {
		c.restBefore, c.rest, c.windowEnds = c.rest, took, now.Add(restWindow)
	}
	c.rest = min(c.rest, took)
}

// Reading is one reading of the confirmed head by this node.
type Reading struct {
	// Took is how long the server took for its last request.
	Took      time.Duration
	Consumers int
	// Marker is the revision of the marker that it stored, or 0.
	Marker uint64
	// SeesMarkers is true if the node receives those of the others.
	SeesMarkers bool
}

// Asked records a reading, and returns the number of nodes that count as asking, this one included.
func (c *Crowd) Asked(r Reading, now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	window := min(askingFor+2*Syncs(c.askers, r.Consumers, r.Marker != 0), askingAtMost)
	c.forget(now.Add(-window))
	if now.Sub(c.askedAt) > window {
		c.slowed = 0
	}
	slow := r.Took > 2*min(c.rest, c.restBefore)+slowBy
	if slow && c.wasSlow {
		c.slowed = max(c.slowed, 1) * crowdRises
	} else if !slow {
		c.slowed *= crowdFalls
	}
	c.slowed = min(c.slowed, float64(c.mostSlowed(r)))
	c.wasSlow, c.askedAt, c.marker = slow, now, r.Marker
	c.askers = max(min(len(c.markers)+1, r.Consumers), int(c.slowed), 1)
	return c.askers
}

// mostSlowed returns the limit of the estimate from answer times. A slow server does not slow down a node that is known to ask alone.
func (c *Crowd) mostSlowed(r Reading) int {
	switch {
	case r.Marker == 0:
		return r.Consumers
	case r.SeesMarkers && len(c.markers) == 0:
		return 1
	}
	// Any revision since its own last marker may be another's. A node that lags does not receive them all.
	others := r.Marker - min(c.marker+1, r.Marker)
	return 1 + slowWeight*int(min(others, uint64(r.Consumers)))
}
