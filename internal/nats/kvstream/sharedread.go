package kvstream

import (
	"context"
	"fmt"
	"sync"

	"github.com/typedfold/fold/internal/nats/jsclient"
)

// MaxReads is the number of calls that a SharedRead lets run at once.
const MaxReads = 64

// SharedRead keeps a backlog of callers from each sending the same request. The zero value is ready.
//
// Up to MaxReads callers read at once, each for itself. Further callers share one read, which begins when one of those
// ends. So every caller gets the result of a read that began after its call.
type SharedRead[T any] struct {
	mu      sync.Mutex
	running int
	next    *readRound[T] // has callers and has not begun; may be nil
}

// readRound is a read for several callers. It belongs to none of them, and is cancelled once all have given up.
type readRound[T any] struct {
	run     func()
	cancel  context.CancelFunc
	callers int

	done  chan struct{} // closed once value and err are set
	value T
	err   error
}

// Do returns the result of read, or of another caller's, within the stream's timeout. All callers must pass the same
// function, and must not modify its result.
func (s *SharedRead[T]) Do(ctx context.Context, st *Stream, read func(context.Context) (T, error)) (T, error) {
	ctx, cancel := st.Deadline(ctx)
	defer cancel()
	if st.API.IsUrgent(ctx) { // it may take a second connection
		return read(ctx)
	}

	round := s.join(ctx, read)
	if round == nil {
		defer s.finish()
		return read(ctx)
	}
	defer s.leave(round)

	select {
	case <-round.done:
		return round.value, round.err
	case <-ctx.Done():
		var none T
		err := st.API.WithDialFailure(fmt.Errorf("%w: %w", jsclient.ErrNoAnswer, ctx.Err()))
		return none, jsclient.AsBucketError(st.Bucket, err)
	}
}

// join returns the round to wait for, or nil if the caller may read by itself.
func (s *SharedRead[T]) join(ctx context.Context, read func(context.Context) (T, error)) *readRound[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running < MaxReads {
		s.running++
		return nil
	}

	if s.next == nil {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		round := &readRound[T]{cancel: cancel, done: make(chan struct{})}
		round.run = func() {
			defer s.finish()
			defer close(round.done)
			round.value, round.err = read(ctx)
		}
		s.next = round
	}
	s.next.callers++
	return s.next
}

func (s *SharedRead[T]) leave(round *readRound[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	round.callers--
	if round.callers > 0 {
		return
	}

	round.cancel()
	if s.next == round {
		s.next = nil
	}
}

// finish ends a read, and begins the next round in its place.
func (s *SharedRead[T]) finish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.running--
		return
	}

	go s.next.run()
	s.next = nil
}
