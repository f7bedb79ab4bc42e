// Package task runs the background work of a fold. Each fold has one [Group]. It spreads first attempts, stretches intervals with
// the fleet, pauses after a denial, merges and logs failures, and stops the tasks when the fold is closed.
//
// A task has no goroutine between its attempts, and no timer while it waits for a [Signal].
//
// The follower, heartbeats, seats and terms keep their own time, since that is part of a guarantee. Those that can fail while the
// fold is well use a [Reporter] of the group.
package task

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/nats/pace"
)

// Group is the background work of one fold. Its zero value is ready, and it is safe for concurrent use. Set the optional fields
// before the first call.
type Group struct {
	// Log gets the start and the end of each failure.
	Log *slog.Logger
	// Hint returns the advice for a part's error.
	Hint func(part string, err error) string
	// Redundant reports whether an error only repeats that the fold can't reach NATS. Such an error is neither recorded nor shown.
	Redundant func(part string, err error) bool
	// Consumers returns the number of the bucket's consumers that the fold last read. It must not block.
	Consumers func() int

	// The fold notifies Changed when its state, its error or its pending audit changes, and Committed after each commit.
	Changed, Committed Signal

	seenNodes atomic.Pointer[nodeCount]

	mu       sync.Mutex
	runners  map[*runner]bool
	stopped  bool
	parts    map[string]*part
	artifact *Artifact
}

// Owner is embedded by a fold. It lets [Of] find the group, without a method that users would see.
type Owner struct{ tasks Group }

func (o *Owner) group() *Group { return &o.tasks }

// Of returns the group of a fold.
func Of(fold interface{ group() *Group }) *Group { return fold.group() }

// Add starts a task. stop ends it before the group does, and waits for it. If the group has stopped, Add only calls t.Finish.
func (g *Group) Add(t Task) (stop func()) {
	r := &runner{Task: t, group: g, reporter: g.Reporter(t.Part)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	g.mu.Lock()
	stopped := g.stopped
	if !stopped {
		if g.runners == nil {
			g.runners = map[*runner]bool{}
		}
		g.runners[r] = true
		r.start()
	}
	g.mu.Unlock()
	if stopped {
		r.stop()
	}
	return r.stop
}

// Stop ends all tasks and waits for them. One that hangs does not hold up the end of another.
func (g *Group) Stop() {
	var all sync.WaitGroup
	g.mu.Lock()
	g.stopped = true
	for r := range g.runners {
		all.Go(r.stop)
	}
	g.mu.Unlock()
	all.Wait()
}

// Stopped reports whether Stop has been called.
func (g *Group) Stopped() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stopped
}

// countLasts is how long a count of the fleet holds against lower ones. After an outage, not all nodes are back yet.
const countLasts = 5 * time.Minute

type nodeCount struct {
	n  int
	at time.Time
}

// SawNodes records the number of the bucket's consumers, for a task that has read it anyway.
func (g *Group) SawNodes(n int) {
	if last := g.seenNodes.Load(); last == nil || n >= last.n || time.Since(last.at) >= countLasts {
		g.seenNodes.Store(&nodeCount{n, time.Now()})
	}
}

// Nodes returns the size of the fleet, which is at least 1. It takes the higher of the fold's and the tasks' last readings, since
// one of them may date from a moment when many nodes were still connecting.
func (g *Group) Nodes() int {
	n := 1
	if seen := g.seenNodes.Load(); seen != nil {
		n = max(n, seen.n)
	}
	if g.Consumers != nil {
		n = max(n, g.Consumers())
	}
	return n
}

// Stretch returns the length of p in this fleet.
func (g *Group) Stretch(p Pace) time.Duration { return pace.Interval(p.Least, p.Share, g.Nodes()) }
