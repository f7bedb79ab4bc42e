package task

import (
	"context"
	"errors"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
)

// The server logs each request that it denies, so a node does not repeat one soon.
const (
	// DeniedPause follows the denial of work that a node can do without. For a task it doubles up to maxDeniedPause.
	DeniedPause, maxDeniedPause = 10 * time.Minute, time.Hour
	// DeniedRetry follows a denial that the status shows as a failure, since an operator is likely to grant the right.
	DeniedRetry = time.Minute
)

// ErrSkipped is the result of an attempt that has learned nothing. The task's failure, if it has one, stays as it is.
var ErrSkipped = errors.New("the attempt was skipped")

// Pace is a time that grows with the fleet: Share for each node, but not less than Least.
type Pace struct{ Least, Share time.Duration }

// Task is one kind of background work. Its attempts never overlap.
type Task struct {
	// Name labels the attempts in a profile.
	Name string
	// Part is the part of Status.Side that shows the task's failure. Without one, an error only leads to a retry.
	Part string
	// Do makes one attempt. ctx ends when the task is stopped.
	Do func(ctx context.Context) (Next, error)
	// Every is the time between attempts, give or take a fifth. Without it the task waits for Wake.
	Every Pace
	// Retry, if set, replaces Every after a failure.
	Retry Pace
	// Wake has the signals that ask for an attempt.
	Wake []*Signal
	// The first attempt, and one that a signal asks for, waits for Delay and then for a random time within Spread.
	Delay  time.Duration
	Spread Pace
	// Finish, if not nil, is called once when the task is stopped, after its last attempt.
	Finish func()
}

// Next lets an attempt change the time of the next one. The zero value leaves that to the task's intervals.
type Next struct {
	// At replaces the interval.
	At time.Time
	// Spread picks a random time within the interval.
	Spread bool
	// Denied means that the server has denied a request, which makes the pause longer.
	Denied bool
	// Rest is a time without any attempt, even if a signal asks for one.
	Rest time.Duration
	// Done means that the task needs no more attempts.
	Done bool
}

// After asks for the next attempt after d.
func After(d time.Duration) Next { return Next{At: time.Now().Add(d)} }

// runner makes the attempts of one task.
type runner struct {
	Task
	group    *Group
	reporter *failure.Reporter
	ctx      context.Context
	cancel   context.CancelFunc
	attempts sync.WaitGroup
	stopping sync.Once

	mu        sync.Mutex
	timer     *time.Timer
	due       time.Time // of the next attempt, or zero
	restUntil time.Time
	running   bool
	woken     bool // since the last attempt began
	denials   int  // in a row
}

func (r *runner) start() {
	for _, s := range r.Wake {
		s.add(r)
	}
	r.wake()
}

func (r *runner) wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.woken {
		r.woken = true
		r.schedule(r.Delay + jitter.Below(r.group.Stretch(r.Spread)+1))
		r.arm()
	}
}

// schedule makes an attempt due after the pause, unless one is due sooner. The caller must hold mu.
func (r *runner) schedule(pause time.Duration) {
	if at := time.Now().Add(pause); r.due.IsZero() || at.Before(r.due) {
		r.due = at
	}
}

// arm sets the timer for the attempt that is due. The caller must hold mu.
func (r *runner) arm() {
	wait, ok := r.untilDue()
	switch {
	case !ok:
	case r.timer == nil:
		r.timer = time.AfterFunc(wait, r.attempt)
	default:
		r.timer.Reset(wait)
	}
}

// untilDue returns the time until the next attempt, or false if none can be planned now. The caller must hold mu.
func (r *runner) untilDue() (time.Duration, bool) {
	return max(time.Until(r.due), time.Until(r.restUntil)), !r.running && !r.due.IsZero() && r.ctx.Err() == nil
}

func (r *runner) attempt() {
	if !r.begin() {
		return
	}
	defer r.attempts.Done()
	pprof.SetGoroutineLabels(pprof.WithLabels(r.ctx, pprof.Labels("fold.task", r.Name)))
	next, err := r.Do(r.ctx)
	if errors.Is(err, ErrSkipped) {
		err = nil
	} else if r.Part != "" && r.ctx.Err() == nil {
		r.reporter.Report(err)
	}
	if next.Done {
		r.cancel()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running, r.restUntil = false, time.Now().Add(next.Rest)
	if pause, ok := r.pause(next, err != nil); ok {
		r.schedule(pause)
	}
	r.arm()
}

// begin reports whether an attempt is due. A timer that is reset while it fires calls twice.
func (r *runner) begin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if wait, ok := r.untilDue(); !ok || wait > 0 {
		r.arm()
		return false
	}
	r.running, r.woken, r.due = true, false, time.Time{}
	r.attempts.Add(1)
	return true
}

// pause returns the time until the next attempt, or false if that takes a signal. The caller must hold mu.
func (r *runner) pause(next Next, failed bool) (time.Duration, bool) {
	every := r.Every
	if failed && r.Retry != (Pace{}) {
		every = r.Retry
	}
	pause := pace.Jitter(r.group.Stretch(every))
	if !next.At.IsZero() {
		pause = time.Until(next.At)
	} else if next.Spread {
		pause = jitter.Below(pause + 1)
	}
	switch {
	case !next.Denied:
		r.denials = 0
		return pause, every != Pace{} || !next.At.IsZero()
	case failed:
		return max(pause, pace.Jitter(DeniedRetry)), true
	}
	r.denials++
	return max(pause, pace.Jitter(backoff.Double(DeniedPause, r.denials-1, maxDeniedPause))), true
}

func (r *runner) stop() {
	r.stopping.Do(func() {
		r.cancel()
		for _, s := range r.Wake {
			s.remove(r)
		}
		r.mu.Lock()
		if r.timer != nil {
			r.timer.Stop()
		}
		r.mu.Unlock()
		r.attempts.Wait()
		if r.Finish != nil {
			r.Finish()
		}
		r.group.mu.Lock()
		defer r.group.mu.Unlock()
		delete(r.group.runners, r)
	})
}
