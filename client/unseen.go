package client

import (
	"errors"
	"fmt"
	"sync"
)

// unseenFailures counts a producer's failed tickets whose error no Wait has returned, so that Close can report them.
type unseenFailures struct {
	mu    sync.Mutex
	count int
	cause error // of the first failure, or of the first that may have been appended
}

// fail settles t with err, and counts it.
func (u *unseenFailures) fail(t *Ticket, err error) {
	u.mu.Lock()
	if u.count == 0 || mayBeAppended(err) && !mayBeAppended(u.cause) {
		u.cause = err
	}
	u.count++
	u.mu.Unlock()
	t.unseen.Store(u)
	t.settle(nil, err)
}

func (u *unseenFailures) remove() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count--
}

func (u *unseenFailures) err() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.count == 0 {
		return nil
	}
	return fmt.Errorf("%d of the submitted batches failed: %w", u.count, u.cause)
}

func mayBeAppended(err error) bool {
	missed, _ := errors.AsType[*SequenceError](err)
	fenced, _ := errors.AsType[*FenceError](err)
	return errors.Is(err, ErrOutcomeUnknown) || missed != nil && missed.Resent || fenced != nil && fenced.Resent
}
