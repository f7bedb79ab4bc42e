package life

import (
	"context"
	"fmt"
	"time"
)

const (
	// patience bounds each wait for something that takes seconds on an idle machine.
	patience = 2 * time.Minute
	// tryTimeout bounds one try of such a wait.
	tryTimeout = 20 * time.Second
	// lostRequest is how long a small request waits for an answer. A cluster without a leader gives none.
	lostRequest = 2 * time.Second
)

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// await calls try until it returns nil, for at most patience.
func await(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var last error
	for {
		bounded, cancel := context.WithTimeout(ctx, tryTimeout)
		err := try(bounded)
		cancel()
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // a try that the end of the wait has cut short says nothing
			last = err
		}
		if ended := sleep(ctx, 100*time.Millisecond); ended != nil {
			return fmt.Errorf("wait for %s: %w; the last try said: %w", what, ended, last)
		}
	}
}
