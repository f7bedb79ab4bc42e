package projection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps a call of Decide in a queue until its decision holds for the rows at the stream's tail. Take a call whose
// function f books a seat if that is free:
//
//	record 7   seat 1 is released   f reads that it is free, and returns a booking, to be appended as record 8
//	record 8   seat 1 is booked     another process was first, so the server refuses that append
//
// If the booking were just sent again as record 9, the seat would be booked twice.
//
// So the call stays in the queue, with a list of what f has read. The next round has the rows after record 8, and repeats those
// reads on them (call.update). The seat's row has changed, so f runs again and finds it taken. If record 8 had changed nothing
// that f read, the same booking would be sent as record 9 without another run of f.

// Decider appends the decisions of one projection. Calls wait in a queue, and each round (round.go) takes as many from its
// front as can share a batch (batch.go). A call that finds the queue empty runs its own round. Otherwise a goroutine runs
// them, so that no caller's context ends the round of others.
type Decider struct {
	Log Log
	// Snapshot waits for rows of the current version. Wait waits until they have reached a cursor.
	Snapshot func(context.Context) (store.Snapshot, error)
	Wait     func(ctx context.Context, cursor uint64) error
	// LiveSince returns since when the rows have followed the stream without a break, or zero if they don't follow it now.
	LiveSince func() time.Time
	// History returns a context that ends when the rows are replaced by those of a changed stream.
	History func() context.Context
	// Try applies records without committing them, and returns the changes of the store if they are wanted.
	Try func(context.Context, Trial) ([]store.Op, error)
	// MaxBytes limits the changes that are held for one batch.
	MaxBytes int

	mu      sync.Mutex
	queue   []*call // the calls without a result, in order of arrival
	running bool    // a goroutine runs rounds; it is the runner
	round   *round  // nil between rounds
}

// Trial holds the arguments of Decider.Try.
type Trial struct {
	Rows    store.Getter
	Records []kv.Update
	// RowTime is stored with the changed rows, in Unix nanoseconds. If it is 0, Try returns no changes.
	RowTime int64
}

// ErrNoRoom is returned by Try if the records apply, but their changes are too large to hold.
var ErrNoRoom = errors.New("the changes of the records are too large to share a batch")

// Result reports what Decide did. Its records are those from Start up to End. If there are any, they are in the stream,
// and Err is why the wait for them ended.
type Result struct {
	Start, End uint64
	Err        error
}

// failed returns the result of a call that has appended nothing, unless err matches kv.ErrOutcomeUnknown.
func failed(err error) Result {
	mayPass := errors.As(err, new(unavailable)) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if mayPass && !errors.Is(err, kv.ErrOutcomeUnknown) {
		err = bucket.NotWritten(err)
	}
	return Result{Err: fmt.Errorf("decide: %w", err)}
}

// call is one call of Decide.
type call struct {
	f        func(store.Snapshot) ([][]byte, error)
	ask      chan struct{} // makes the caller run f, so that a panic is its own
	answered chan struct{}
	left     chan struct{} // closed when the caller stops waiting
	done     chan struct{} // closed with result
	result   Result

	began, deadline time.Time // the deadline may be zero

	// Guarded by Decider.mu.
	taken, gone bool // the runner has seen it; the caller has left
	place       Result

	// Owned by the runner, except that the caller sets bodies and err while asked is true.
	reads     *readSet
	view      *overlay // on which reads hold
	bodies    [][]byte
	err       error
	asked     bool
	confirmed bool // the rows have reached a tail that was read after the call began
	alone     bool // it shares no batch, since one was refused
}

// Decide appends what f returns for the rows at the stream's tail. See runtime.Decide.
func (x *Decider) Decide(ctx context.Context, f func(store.Snapshot) ([][]byte, error)) Result {
	c := &call{f: f, ask: make(chan struct{}), answered: make(chan struct{}, 1), left: make(chan struct{}), done: make(chan struct{})}
	c.began = time.Now()
	c.deadline, _ = ctx.Deadline()
	x.mu.Lock()
	idle := !x.running
	x.queue, x.running = append(x.queue, c), true
	x.mu.Unlock()
	if idle {
		x.runOwn(ctx, c)
	}
	defer x.leave(ctx, c) // after a panic
	for {
		select {
		case <-c.ask:
			c.bodies, c.err = f(c.reads)
			c.answered <- struct{}{}
		case <-c.done:
			return c.result
		case <-ctx.Done():
			return x.leave(ctx, c)
		}
	}
}

// runOwn runs one round for c alone, and leaves the rest to a goroutine.
func (x *Decider) runOwn(ctx context.Context, c *call) {
	returned := false
	defer func() {
		if !returned {
			x.leave(ctx, c)
		}
		if x.goesOn() {
			go x.run()
		}
	}()
	x.runRound(ctx, c)
	returned = true
}

func (x *Decider) run() {
	more := true
	defer func() {
		if more { // apply has ended the goroutine, as t.Fatal does
			x.failTaken(errors.New("apply called runtime.Goexit"))
			if x.goesOn() {
				go x.run()
			}
		}
	}()
	for ; more; more = x.goesOn() {
		x.runRound(context.Background(), nil)
	}
}

// failTaken ends the calls that a round has taken.
func (x *Decider) failTaken(err error) {
	x.mu.Lock()
	calls := slices.DeleteFunc(slices.Clone(x.queue), func(c *call) bool { return !c.taken })
	x.mu.Unlock()
	for _, c := range calls {
		c.await(nil) // f may still be reading its snapshot
		x.finish(c, failed(err))
	}
}

// goesOn drops the calls whose callers have left, and reports whether any remain. If not, the runner must end.
func (x *Decider) goesOn() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.queue = slices.DeleteFunc(x.queue, func(c *call) bool {
		if c.gone {
			c.setView(nil)
		}
		return c.gone
	})
	x.running = len(x.queue) > 0
	return x.running
}

// leave ends a caller's wait, and returns what is known of its records.
func (x *Decider) leave(ctx context.Context, c *call) Result {
	x.mu.Lock()
	defer x.mu.Unlock()
	if c.gone {
		return c.result
	}
	c.gone, c.result = true, failed(bucket.NotWritten(context.Cause(ctx)))
	close(c.left)
	if !c.taken {
		x.queue = slices.DeleteFunc(x.queue, func(other *call) bool { return other == c })
	}
	if r := x.round; r != nil {
		c.result = r.left(c, context.Cause(ctx))
	}
	return c.result
}

// finish gives a call its result, unless the caller has left.
func (x *Decider) finish(c *call, result Result) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !c.gone {
		c.setView(nil)
		c.gone, c.result = true, result
		close(c.done)
	}
}

// setView keeps the snapshot of a view open for the next comparison of the reads.
func (c *call) setView(view *overlay) {
	if view != nil {
		view.base.users++
	}
	if c.view != nil {
		c.view.base.release()
	}
	c.view = view
}

// await waits for f if the caller runs it. It returns false if the caller has left, or late fires first.
func (c *call) await(late <-chan time.Time) bool {
	if c.asked {
		select {
		case <-c.answered:
			c.asked = false
		case <-c.left:
		case <-late:
		}
	}
	return !c.asked
}

// update makes c's decision that for a view. It runs f unless the last result still holds, and directly if own is true. It
// returns false if the caller has left, or late fires first.
func (c *call) update(view *overlay, own bool, late <-chan time.Time) bool {
	for {
		if !c.await(late) {
			return false
		}
		if c.view == view || c.view != nil && c.reads.sameIn(view) {
			c.setView(view)
			c.reads.Snapshot = view
			return true
		}
		c.setView(view)
		c.reads = (&readSet{Snapshot: view})
		if own {
			c.bodies, c.err = c.f(c.reads)
			return true
		}
		select {
		case c.ask <- struct{}{}:
			c.asked = true
		case <-c.left:
			return false
		}
	}
}
