package backoff

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestDouble(t *testing.T) {
	for n, want := range map[int]time.Duration{-1: 50, 0: 50, 1: 100, 6: 3200, 7: 5000, 58: 5000, 64: 5000, math.MaxInt: 5000} {
		if got := Double(50, n, 5000); got != want {
			t.Errorf("50 doubled %d times is %d, want %d", n, got, want)
		}
	}
}

func TestShortenCoversTheUpperHalf(t *testing.T) {
	seen := map[time.Duration]bool{}
	for range 1000 {
		seen[Shorten(4)] = true
	}
	if len(seen) != 3 || !seen[2] || !seen[3] || !seen[4] || Shorten(0) != 0 {
		t.Errorf("4 is shortened to %v, want 2, 3 and 4", seen)
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		first, second := Sleep(ctx, 2*time.Second), Sleep(ctx, 2*time.Second)
		if took := time.Since(began); first != nil || second != context.DeadlineExceeded || took != 3*time.Second {
			t.Errorf("got %v and %v after %v", first, second, took)
		}
	})
}
