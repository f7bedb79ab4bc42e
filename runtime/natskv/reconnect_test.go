package natskv

import (
	"math"
	"testing"
	"time"
)

// A session with a TTL of 10 s is live for 9 s from a heartbeat, which may be 3 s old when NATS stops. So after a
// restart of 5 s, a second is left.
func TestReconnectsAreSoonEnoughForASessionAndFewEnoughForAFleet(t *testing.T) {
	for i := 0; i < 100 && !t.Failed(); i++ {
		checkReconnects(t)
	}
}

func checkReconnects(t *testing.T) {
	var outage time.Duration
	attempts := 0
	for _, limit := range []struct {
		outage, late time.Duration
		attempts     int
	}{
		{5 * time.Second, time.Second, 20},
		{time.Minute, 4 * time.Second, 70},
		{time.Hour, 5 * time.Second, 1500},
	} {
		for outage < limit.outage {
			attempts++
			outage += reconnectDelay(attempts)
		}
		if late := outage - limit.outage; late > limit.late || attempts > limit.attempts {
			t.Errorf("after %v a client is %v late and has made %d attempts, want at most %v and %d",
				limit.outage, late, attempts, limit.late, limit.attempts)
		}
	}

	if got := reconnectDelay(math.MaxInt); got < 2500*time.Millisecond || got > 5*time.Second {
		t.Errorf("the longest pause is %v, want 2.5 s to 5 s", got)
	}
}
