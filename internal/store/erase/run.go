package erase

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// Worker runs the passes of a store. It has no timer while nothing is due.
type Worker struct {
	Store store.Store
	// Leftovers, if not nil, removes copies that lie beside the store. It is repeated until it succeeds, and holds up no pass.
	Leftovers func(Class) error
	// Report is called after each attempt. The error is nil if no class fails.
	Report func(error)

	mu   sync.Mutex
	errs [classes]error
}

// Start works until stop is called, which waits. It does nothing for a store without a queue.
func (w *Worker) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	if q := Of(w.Store); q != nil {
		for c := range classes {
			wg.Go(func() { w.run(ctx, q, c) })
		}
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (w *Worker) run(ctx context.Context, q *Queue, c Class) {
	var err error
	for retry := minRetry; ; {
		for err == nil && !q.Due(c) {
			select {
			case <-q.wake[c]:
			case <-ctx.Done():
				return
			}
		}
		if !sleep(ctx, gather+rand.N(c.spread(w.Store.Stats().DiskBytes))) {
			return
		}
		var pause time.Duration
		pause, err = w.attempt(ctx, q, c)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			w.report(c, nil)
			retry = minRetry
		case !errors.Is(err, ErrLater):
			w.report(c, err)
			pause, retry = max(pause, retry), min(2*retry, maxRetry)
		}
		sleep(ctx, pause)
	}
}

// attempt returns the least pause before the next one.
func (w *Worker) attempt(ctx context.Context, q *Queue, c Class) (pause time.Duration, err error) {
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

func (w *Worker) report(c Class, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.errs[c] = err
	w.Report(cmp.Or(w.errs[:]...))
}

// sleep waits for d, and returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
