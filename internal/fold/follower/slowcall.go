package follower

import (
	"context"
	"time"
)

// UntilSlowCall returns a context that ends with ctx, or once one call of the user's code has run for limit.
func (w *Watchdog) UntilSlowCall(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			left := limit - max(w.Worker.inUserCode(), w.Callback.inUserCode(), w.Parser.inUserCode())
			if left <= 0 || endsWithin(ctx.Done(), left) {
				return
			}
		}
	}()
	return ctx, cancel
}

// inUserCode returns how long the running call has taken. It is 0 between calls, and during a commit.
func (t *CallTimer) inUserCode() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.call.Kind == "" || t.call.Kind == CallCommit {
		return 0
	}
	return time.Since(t.call.Since)
}
