package pace

import (
	"maps"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/jitter"
)

// Syncs returns a node's pause between readings of the confirmed head, while askers nodes read it. A node that asks alone does
// not pause. Those that count each other make about 1,000 readings a second together.
func Syncs(askers int) time.Duration { return time.Duration(max(askers-1, 0)) * time.Millisecond }

const (
	// A node counts as asking for two of its pauses after its last marker, within these bounds.
	askingFor, askingAtMost = time.Second, 5 * time.Minute
	// An answer is slow if it takes a quarter longer than at rest, and slowBy more.
	slowBy = 1500 * time.Microsecond
	// restWindow is how long the quickest answer counts as the time at rest, at least. It changes with the server.
	restWindow = 30 * time.Second
	// The estimate from answer times rises by one factor after two slow answers in a row, and falls by the other after a quick one.
	crowdRises, crowdFalls = 4, 0.95
	// A marker weighs as much as a reading for each markerConsumers that receive it, which allows 100,000 deliveries a second.
	markerConsumers = 100
	// Nodes begin to share markers when so many ask, and stop when fewer than sharesUntil are seen.
	sharesFrom, sharesUntil = 16, 3
	// shareWait is how long such a node waits for another's message, each time.
	shareWait = 100 * time.Millisecond
)

// Crowd estimates how many nodes are reading a bucket's confirmed head, for Syncs. A node that receives the others' markers counts
// their senders. A scoped node receives none, and a bucket with one replica has none, so the estimate also rises while the server
// answers slowly. The zero value is ready, and it is safe for concurrent use.
type Crowd struct {
	mu      sync.Mutex
	markers map[string]time.Time // when each sender's last one arrived
	pruneAt int                  // the size at which old senders are removed
	askers  int                  // the last estimate
	sharing bool

	rest, restBefore time.Duration // the quickest answers of this window and of the one before
	windowEnds       time.Time
	wasSlow          bool
	slowed           float64 // the estimate from answer times
	askedAt          time.Time
	head             uint64 // of this node's last reading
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
	// Head is the revision that it confirmed.
	Head uint64
	// Replicated is true if readings need markers.
	Replicated bool
	// SeesMarkers is true if the node receives those of the others.
	SeesMarkers bool
}

// Asked records a reading, and returns the number of nodes that count as asking, this one included. A node whose markers
// go to many consumers counts more than once.
func (c *Crowd) Asked(r Reading, now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	window := min(askingFor+2*Syncs(c.askers), askingAtMost)
	c.forget(now.Add(-window))
	if now.Sub(c.askedAt) > window {
		c.slowed = 0
	}
	rest := min(c.rest, c.restBefore)
	slow := r.Took > rest+rest/4+slowBy
	if slow && c.wasSlow {
		c.slowed = max(c.slowed, 1) * crowdRises
	} else if !slow {
		c.slowed *= crowdFalls
	}
	c.slowed = min(c.slowed, float64(c.mostSlowed(r)))
	c.wasSlow, c.askedAt, c.head = slow, now, r.Head
	c.askers = max(min(len(c.markers)+1, r.Consumers), int(c.slowed), 1)
	c.sharing = r.Replicated && (c.askers >= sharesFrom || c.sharing && c.askers >= sharesUntil)
	switch {
	case c.sharing: // most of them now store no marker, so they can't be counted
		c.askers = max(r.Consumers, 1)
	case r.Replicated: // every consumer receives each marker
		c.askers = 1 + (c.askers-1)*max(r.Consumers/markerConsumers, 1)
	}
	return c.askers
}

// mostSlowed returns the limit of the estimate from answer times. A slow server does not slow down a node that is known to ask alone.
func (c *Crowd) mostSlowed(r Reading) int {
	switch {
	case !r.Replicated:
		return r.Consumers
	case r.SeesMarkers && len(c.markers) == 0:
		return 1
	}
	// Any revision since its last reading may be a marker. A node that lags does not receive them all.
	return int(min(r.Head-min(c.head, r.Head), uint64(r.Consumers)))
}

// Shares reports whether so many nodes ask that this one should wait for another's message before it stores a marker.
func (c *Crowd) Shares(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.askedAt) > askingFor+2*Syncs(c.askers) { // the last estimate is out of date
		c.forget(now.Add(-askingFor))
		c.sharing = len(c.markers) >= sharesFrom
	}
	return c.sharing
}

// ShareWaits yields the waits for another's message, after which a node stores a marker itself. Most nodes wait more than once.
// Otherwise all would store one while the first is on its way.
func ShareWaits(yield func(time.Duration) bool) {
	for _, oneIn := range [...]int{32, 6, 1} {
		if !yield(Jitter(shareWait)) || jitter.Below(oneIn) == 0 {
			return
		}
	}
}
