package erase

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/store"
)

// Worker runs the passes of a store. It has no timer while nothing is due.
type Worker struct {
	Store store.Store
	// Queue is that of Store, or nil.
	Queue *Queue
	// Leftovers, if not nil, removes copies that lie beside the store. It is repeated until it succeeds, and holds up no pass.
	Leftovers func(Class) error
}

// AddTo adds a task for each class to the group. It does nothing for a store without a queue.
func (w Worker) AddTo(g *task.Group) {
	if q := w.Queue; q != nil {
		for c := range classes {
			g.Add(w.task(q, c))
		}
	}
}

func (w Worker) task(q *Queue, c Class) task.Task {
	unfinished, failures := false, 0
	// A series of short runs would never erase a secret if each of them waited first.
	isOverdue := c == Urgent && q.Due(c)
	do := func(ctx context.Context) (task.Next, error) {
		if !unfinished && !q.Due(c) {
			return task.Next{}, nil
		}
		wait := gather + jitter.Below(c.spread(w.Store.Stats().DiskBytes))
		if isOverdue {
			wait, isOverdue = 0, false
		}
		if err := backoff.Sleep(ctx, wait); err != nil {
			return task.Next{}, err
		}
		pause, err := w.attempt(ctx, q, c)
		unfinished = err != nil
		switch {
		case err == nil:
			failures = 0
		case errors.Is(err, ErrLater):
			err = task.ErrSkipped
		default:
			pause = max(pause, backoff.Double(minRetry, failures, maxRetry))
			failures++
		}
		return task.Next{At: time.Now(), Rest: pause}, err
	}
	return task.Task{Name: "erase", Part: failure.Erase, Do: do, Wake: []*task.Signal{&q.wake[c]}}
}

// attempt returns the least pause before the next one.
func (w Worker) attempt(ctx context.Context, q *Queue, c Class) (pause time.Duration, err error) {
	if w.Leftovers != nil { // first, since the pass removes the record that makes the next process try again
		err = w.Leftovers(c)
	}
	if !q.Due(c) {
		return 0, err
	}
	worked, failed := q.Pass(ctx, c)
	if failed != nil {
		return Urgent.rest(worked), failed
	}
	return c.rest(worked), err
}
