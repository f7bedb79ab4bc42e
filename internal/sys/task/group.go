// Package task runs the background work of a fold. Each fold has one [Group]. It spreads first attempts, stretches intervals with
// the fleet, pauses after a denial, reports failures, and stops the tasks when the fold is closed.
//
// A task has no goroutine between its attempts, and no timer while it waits for a [Signal].
//
// The follower, heartbeats, leases and terms keep their own time, since that is part of a guarantee. Those that can fail while the
// fold is well use a reporter of the group's Failures.
package task

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
)

// Group is the background work of one fold. Its zero value is ready, and it is safe for concurrent use. Set the optional fields
// before the first call.
type Group struct {
	// Failures gets the error of each attempt of a task that has a Part.
	Failures failure.Board
	// Fleet stretches the intervals.
	Fleet pace.Fleet

	// The fold notifies Changed when its state, its error or its pending audit changes, and Committed after each commit.
	Changed, Committed Signal
	// Permitted is notified when a command says that it has written the fleet's permit.
	Permitted Signal

	mu      sync.Mutex
	runners map[*runner]bool
	stopped bool
}

// Add starts a task. stop ends it before the group does, and waits for it. If the group has stopped, Add only calls t.Finish.
func (g *Group) Add(t Task) (stop func()) {
	r := &runner{Task: t, group: g, reporter: g.Failures.Reporter(t.Part)}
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

// Stretch returns the length of p in this fleet.
func (g *Group) Stretch(p Pace) time.Duration {
	return pace.Interval(p.Least, p.Share, g.Fleet.Nodes())
}

// Signal wakes the tasks that have it in Task.Wake. Its zero value is ready, and it is safe for concurrent use.
type Signal struct {
	mu      sync.Mutex
	runners []*runner
}

// Notify asks each task for an attempt that begins after this call. It does not wait, and many calls can lead to one attempt.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runners {
		r.wake()
	}
}

func (s *Signal) add(r *runner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runners = append(s.runners, r)
}

func (s *Signal) remove(r *runner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runners = slices.DeleteFunc(s.runners, func(other *runner) bool { return other == r })
}
