package sessions

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// mirrorPause returns how long a cleaner pauses after a check of a mirror.
func mirrorPause(took time.Duration) time.Duration {
	return max(30*time.Second, backoff.Rest(took, 20, 10*time.Minute))
}

// checkMirror runs until it fails. A mirror that was behind never gets the markers that its origin has removed meanwhile. So
// after such a time, each owned row that the origin lacks gets a new marker.
func (c *cleaner) checkMirror(ctx context.Context, works func()) error {
	for wait := leaseTTL; elect.Sleep(ctx, wait); {
		rows, began := c.rowsToCheck(), time.Now()
		err := each(ctx, rows, func(ctx context.Context, key string, _ *watched) error { return c.log.Mark(ctx, key) })
		if err != nil {
			c.mu.Lock()
			c.lagged = true
			c.mu.Unlock()
			return fmt.Errorf("compare the mirror with its origin: %w", err)
		}
		works()
		wait = leaseTTL
		if len(rows) > 0 {
			wait = mirrorPause(time.Since(began))
		}
	}
	return nil
}

// rowsToCheck returns all rows if a message has come late since the last call.
func (c *cleaner) rowsToCheck() map[string]*watched {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.lagged {
		return nil
	}
	c.lagged = false
	return maps.Clone(c.owners)
}
