// Package backoff computes and waits out the pauses between attempts.
package backoff

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/sys/jitter"
)

// Double returns first, doubled n times, and at most most. It does not overflow, and a negative n counts as 0.
func Double(first time.Duration, n int, most time.Duration) time.Duration {
	if n = max(n, 0); first > most>>n {
		return most
	}
	return first << n
}

// Shorten returns a random time from d/2 to d, so that clients that failed together do not retry together.
func Shorten(d time.Duration) time.Duration { return d - jitter.Below(d/2+1) }

// Sleep waits for d. If ctx ends first, it returns ctx.Err().
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
