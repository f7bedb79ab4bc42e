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

// Rest returns the pause after some work: so many times as long as it took, and at most most.
// Without that bound, work that has waited an hour for a disk or a server would put off the next for days.
func Rest(took time.Duration, times int, most time.Duration) time.Duration {
	if took > most/time.Duration(times) {
		return most
	}
	return took * time.Duration(times)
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
