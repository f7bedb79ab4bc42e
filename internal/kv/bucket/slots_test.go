package bucket

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// writeThrough makes a write of one request, which takes trip.
func writeThrough(ctx context.Context, q *Slots, trip time.Duration) error {
	s := q.For(1)
	defer s.Finish(ctx)
	if err := s.Acquire(ctx); err != nil {
		return err
	}

	sent := time.Now()
	if err := backoff.Sleep(ctx, trip); err != nil {
		return err
	}
	s.Answered(sent)
	return nil
}

func TestEarlierDelaysTurnNoWriteAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Slots
		q.SetLimit(4)

		var all sync.WaitGroup
		start := func(n int, trip, timeout time.Duration) {
			for range n {
				all.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					if err := writeThrough(ctx, &q, trip); err != nil {
						t.Errorf("a write of %v with %v: got %v, want nil", trip, timeout, err)
					}
				})
			}
			synctest.Wait()
		}

		start(20, 5*time.Second, time.Minute) // a slow link
		all.Wait()
		start(4, 3*time.Second, time.Minute) // a stall
		start(40, time.Millisecond, 4*time.Second)
		all.Wait()
		if q.InUse() {
			t.Error("a slot is still held, want none")
		}
	})
}

func TestCancellationsStarveNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Slots
		q.SetLimit(2)

		var all sync.WaitGroup
		for worker := range 20 {
			all.Go(func() {
				for range 200 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					if worker == 0 {
						s := q.For(1)
						_ = s.Acquire(ctx) // it gives up either way
						cancel()
						s.Finish(ctx)
					} else if err := writeThrough(ctx, &q, 10*time.Millisecond); err != nil {
						t.Errorf("worker %d: got %v, want nil", worker, err)
					}
					cancel()
				}
			})
		}
		all.Wait()
	})
}

func TestTurnsKeepTheirRateWhenCallersCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls, trip = 2000, 10 * time.Millisecond
		var turns Turns
		var stored atomic.Int64
		var all sync.WaitGroup
		for range calls {
			all.Go(func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(203*time.Millisecond, cancel).Stop()
				c := turns.Join("k")
				defer c.Leave()
				if _, _, err := c.Take(ctx); err == nil && backoff.Sleep(ctx, trip) == nil {
					stored.Add(1)
				}
			})
			time.Sleep(trip / 2)
		}
		all.Wait()

		if got, want := stored.Load(), int64(calls/2*4/5); got < want {
			t.Errorf("at twice the capacity, %d of %d calls succeeded, want at least %d", got, calls, want)
		}
	})
}

func TestARetryWaitsForHalfARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, backlog = 8, 100
		var q Slots
		q.SetLimit(limit)

		served := make(chan *Slot, backlog+2)
		acquire := func(s *Slot) {
			go func() {
				if s.Acquire(t.Context()) == nil {
					served <- s
				}
			}()
			synctest.Wait()
		}

		for range limit - 1 { // so that writes are served one by one
			defer q.Reserve()()
		}
		for range backlog {
			acquire(q.For(1))
		}

		retry := <-served
		retry.Release()
		holder := <-served
		acquire(retry)
		holder.Release()

		ahead := 0
		for s := <-served; s != retry; s = <-served {
			ahead++
			s.Release()
		}
		if ahead != limit/2 {
			t.Errorf("%d waiting writes went ahead of the retry, want %d", ahead, limit/2)
		}
	})
}
