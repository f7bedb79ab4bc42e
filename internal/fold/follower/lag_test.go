package follower

import (
	"testing"
	"time"
)

// The log gets ten revisions a second, and the follower applies each after a fixed delay.
func TestLagFollowsTheDelay(t *testing.T) {
	const step = 100 * time.Millisecond
	for _, delay := range []time.Duration{step, 5 * time.Second, 90 * time.Second, time.Hour} {
		var l lag
		now, behind := time.Unix(1, 0), uint64(delay/step)
		for head := uint64(1); head < 100_000; head++ {
			now = now.Add(step)
			got := now.Sub(l.since(head-min(head, behind), head, func() time.Time { return now }))
			if head > behind && (got-delay).Abs() > max(lagResolution, delay/10) || len(l.marks) > 200 {
				t.Fatalf("delay %v at revision %d: lag %v with %d marks", delay, head, got, len(l.marks))
			}
		}
		if got := l.since(5, 5, nil); !got.IsZero() || len(l.marks) > 0 {
			t.Errorf("caught up with a shorter log, but behind since %v", got)
		}
	}
}
