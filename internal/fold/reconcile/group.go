package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
)

// Group runs the reconcilers of one table, and lets only one of them work on a key at a time. The zero value is ready. It is
// safe for concurrent use.
type Group struct {
	mu   sync.Mutex
	runs []*run
	busy map[string]time.Time // when the job of each key began

	calls, failures            uint64
	loggedFailure, loggedPanic time.Time
}

// Config describes one reconciler.
type Config struct {
	Limits
	// Current waits until the table's rows are up to date. It fails only if its context ends.
	Current func(context.Context) error
	// List adds the keys to a new queue. It makes sure that Inbox gets every later change.
	List  func(context.Context, *Queue) error
	Inbox *Inbox
	// Work reads the job's row, and calls the user's function if the job needs that.
	Work func(context.Context, Job) Result
	// Cleanup is called after the first pass. It may be nil.
	Cleanup func(context.Context) Result
	Log     *slog.Logger
}

// run is one call of Run.
type run struct {
	Config
	group   *Group
	ctx     context.Context
	epoch   time.Time
	timer   *time.Timer
	workers sync.WaitGroup

	// Guarded by group.mu.
	queue          *Queue // nil until the keys are listed
	passed         bool   // the first pass is over
	failing        map[string]Failure
	cleanupSince   time.Time // zero unless Cleanup runs
	cleanupFailure Failure
}

// Run works until ctx ends or List fails, and returns that error once all its calls have returned.
func (g *Group) Run(ctx context.Context, c Config) error {
	r := &run{Config: c, group: g, ctx: ctx, epoch: time.Now(), timer: time.NewTimer(0), failing: map[string]Failure{}}
	defer r.timer.Stop()
	g.add(r)
	defer g.remove(r)
	if err := c.Current(ctx); err != nil {
		return err
	}
	queue := NewQueue(c.Limits)
	if err := c.List(ctx, queue); err != nil {
		return err
	}
	r.step(func() { r.queue = queue })
	for ctx.Err() == nil {
		select {
		case <-c.Inbox.wake:
		case <-r.timer.C:
		case <-ctx.Done():
		}
		r.step(func() {})
	}
	r.step(func() {}) // waits for another goroutine's dispatch that has not seen the end of ctx
	r.workers.Wait()
	return ctx.Err()
}

func (g *Group) add(r *run) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.busy == nil {
		g.busy = map[string]time.Time{}
	}
	g.runs = append(g.runs, r)
}

func (g *Group) remove(r *run) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.runs = slices.DeleteFunc(g.runs, func(other *run) bool { return other == r })
}

func (g *Group) isBusy(key string) bool {
	_, busy := g.busy[key]
	return busy
}

func (r *run) now() time.Duration { return time.Since(r.epoch) }

// step passes the inbox to the queue, calls change under the lock, and starts what may run then.
func (r *run) step(change func()) { r.stepWith(change, r.start) }

// stepWith is step, but calls start for each job that may begin.
func (r *run) stepWith(change func(), start func(Job)) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	if r.queue != nil {
		now := r.now()
		for key, c := range r.Inbox.take() {
			r.queue.Changed(key, c, now)
		}
	}
	change()
	r.dispatch(start)
}

// dispatch starts all jobs that may begin, and sets the timer for the next. The caller holds the lock.
func (r *run) dispatch(start func(Job)) {
	if r.ctx.Err() != nil {
		return
	}
	now := r.now()
	for {
		job, ok := r.queue.Take(now, r.group.isBusy)
		if !ok {
			break
		}
		r.group.busy[job.Key] = r.epoch.Add(now)
		start(job)
	}
	if !r.passed && r.queue.Untried() == 0 {
		r.passed = true
		if r.Cleanup != nil {
			r.workers.Go(r.cleanUp)
		}
	}
	if next := r.queue.Next(); next == Never {
		r.timer.Stop()
	} else {
		r.timer.Reset(next - now)
	}
}

// start runs a job in a new goroutine, which then goes on with others. One for each job would spend much of its time
// growing its stack.
func (r *run) start(job Job) {
	r.workers.Go(func() {
		for more := true; more; {
			job, more = r.work(job)
		}
	})
}

// work does a job, and returns one that may begin next, if there is any.
func (r *run) work(job Job) (next Job, more bool) {
	result := r.Work(r.ctx, job)
	result.Jitter = jitter.Fraction()
	counts := !result.Skipped && r.ctx.Err() == nil // the end of ctx is no failure of the key
	keepOrStart := func(free Job) {
		if more {
			r.start(free)
		} else {
			next, more = free, true
		}
	}
	r.stepWith(func() {
		if counts {
			if r.queue.Finish(job, result.Outcome, r.now()) {
				result.Failed, result.Error = true, spinning
			}
			r.record(job.Key, result)
		} else {
			r.queue.Skip(job, r.now())
		}
		delete(r.group.busy, job.Key)
		for _, other := range r.group.runs { // they go first, so that r can't keep the key to itself
			if other != r && other.queue != nil {
				other.queue.Release(job.Key, other.now())
				other.dispatch(other.start)
			}
		}
	}, keepOrStart)
	if counts && result.Failed {
		r.logFailure(result, slog.String("key", job.Key))
	}
	return next, more
}

// cleanUp calls Cleanup until it succeeds and asks for no further call.
func (r *run) cleanUp() {
	var failure Failure
	var repeated repeats
	for r.Current(r.ctx) == nil {
		r.step(func() {
			r.cleanupSince = time.Now()
			r.queue.BeginCleanup()
		})
		result := r.Cleanup(r.ctx)
		if repeated.limit(&result.Outcome, true) {
			result.Error = spinning
		}
		pause := result.Again
		if result.Failed && r.ctx.Err() == nil {
			failure = failure.after("", result)
			pause = r.backoff(failure.Attempts, jitter.Fraction())
			r.logFailure(result, slog.String("in", "AfterFirstPass"))
		} else {
			failure = Failure{}
		}
		r.step(func() {
			r.cleanupSince, r.cleanupFailure = time.Time{}, failure
			r.queue.EndCleanup(r.now())
		})
		if pause == 0 || backoff.Sleep(r.ctx, pause) != nil {
			return
		}
	}
}
