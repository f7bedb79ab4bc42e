package fold

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// The steps of Close end at these percentages of ShutdownTimeout, so that one that hangs leaves time for the others.
const (
	followEnds  = 50 // the work of leaders, while the fold still follows
	workEnds    = 75 // the rest of that work
	commitEnds  = 75 // the last commit
	watchEnds   = 80 // the follower's goroutines
	inOrderEnds = 85 // the follower's callbacks; the functions of OnClose, one after the other
	onCloseEnds = 90 // the rest of those, all at once
	readsEnd    = 95

	// leastWait lets a step that does not hang finish, even if ShutdownTimeout is tiny.
	leastWait = 25 * time.Millisecond
)

// share returns a percentage of ShutdownTimeout.
func (f *Fold) share(percent time.Duration) time.Duration {
	return max(f.o.ShutdownTimeout/100*percent, 1)
}

// Close commits the updates received so far and closes the store, within Options.ShutdownTimeout. If the commit takes more
// than three quarters of that, Close returns a [*ShutdownError] and the next start receives those updates again. An error
// that stopped the fold earlier is returned by [Fold.Err], not by Close.
//
// Close first ends the context of the work of [Fold.Lead], [Fold.Elect] and [Table.Reconcile], and waits for it to return.
//
// A server that does not answer is no error: sessions and terms then end with their TTL. New reads fail, and closing the store
// fails if a read or a [Snapshot] stays open. A slow disk gets at least [DefaultShutdownTimeout], even if the timeout is
// shorter. Later calls return the result of the first.
func (f *Fold) Close() error {
	f.closing.Do(func() { f.closeErr = closer{f, time.Now()}.close() })
	return f.closeErr
}

// closer is one run of Close.
type closer struct {
	f     *Fold
	began time.Time
}

func (c closer) close() error {
	s := c.f.follower.Status()
	leaders := c.f.leaders.cancel(&StoppedError{Cursor: s.Cursor, Err: s.Err})
	c.waitForLeaders(leaders, followEnds)
	err := c.stopFollower()
	if !c.waitForLeaders(leaders, workEnds) {
		c.f.sink.log.Warn("fold: closing, though a leader or a reconciler has not finished; a term ends with its TTL", "timeout", c.f.o.ShutdownTimeout)
		for _, l := range leaders {
			l.giveUp()
		}
	}
	c.callOnClose()
	closed := make(chan error, 1)
	go func() { closed <- c.closeStore() }()
	limit := max(c.f.o.ShutdownTimeout, DefaultShutdownTimeout)
	var storeErr error
	select {
	case storeErr = <-closed:
	case <-time.After(max(limit-time.Since(c.began), leastWait)):
		storeErr = fmt.Errorf("%w: its writes have not finished within %v; it closes when they do", store.ErrBusy, limit)
	}
	if storeErr != nil {
		err = errors.Join(err, fmt.Errorf("close store: %w", storeErr))
	}
	return err
}

// left returns the time until a step ends.
func (c closer) left(step time.Duration) time.Duration {
	return max(c.f.share(step)-time.Since(c.began), leastWait)
}

// wait reports whether done is closed before the step ends.
func (c closer) wait(done <-chan struct{}, step time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(c.left(step)):
		return false
	}
}

// waitForLeaders reports whether the calls of Lead, Elect and Reconcile return before the step ends.
func (c closer) waitForLeaders(all []*leader, step time.Duration) bool {
	for _, l := range all {
		if !c.wait(l.returned, step) {
			return false
		}
	}
	return true
}

func (c closer) stopFollower() error {
	f := c.f
	f.follower.Shutdown()
	if !c.wait(f.Done(), watchEnds) {
		f.follower.StopWaiting()
		if !c.wait(f.Done(), inOrderEnds) {
			return fmt.Errorf("a callback has not returned: %w", &ShutdownError{Committed: f.follower.Status().Cursor})
		}
	}
	// A watch that waits for the connection also misses the deadline, but leaves no update to commit.
	if late, ok := errors.AsType[*ShutdownError](f.Err()); ok && late.Pending > 0 {
		return f.Err()
	}
	return nil
}

// callOnClose calls each function of closeWith and OnClose, even if an earlier one hangs.
func (c closer) callOnClose() {
	var running sync.WaitGroup
	inOrder := true
	for _, fn := range c.f.onClose.take() {
		done := make(chan struct{})
		running.Go(func() {
			defer close(done)
			fn()
		})
		inOrder = inOrder && c.wait(done, inOrderEnds)
	}
	if inOrder {
		return
	}
	all := make(chan struct{})
	go func() {
		defer close(all)
		running.Wait()
	}()
	if !c.wait(all, onCloseEnds) {
		c.f.sink.log.Warn("fold: closing the store, though NATS or a function of OnClose has not finished", "timeout", c.f.o.ShutdownTimeout)
	}
}

// closeStore closes the store, and retries while reads keep it busy.
func (c closer) closeStore() error {
	f := c.f
	f.shut.Store(true)
	f.sink.shut()
	const every = 5 * time.Millisecond
	deadline := time.Now().Add(c.left(readsEnd))
	err := f.store.Close()
	for errors.Is(err, store.ErrBusy) && time.Now().Before(deadline) {
		time.Sleep(every)
		err = f.store.Close()
	}
	return err
}
