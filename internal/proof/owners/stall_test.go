package owners

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// retryAfterStalls runs a scenario whose TTLs are real. A stall of the process rightly ends a session or a term, so a scenario
// that fails is repeated if the process stood still for half a second meanwhile. Any other failure fails the test.
func retryAfterStalls(t *testing.T, scenario func() error) {
	t.Helper()
	testkit.Retry(t, func() error {
		var err error
		if stall := longestStall(func() { err = scenario() }); stall < time.Second/2 {
			testkit.Must(t, err)
		}
		return err
	})
}

// longestStall runs f, and returns the longest time for which another goroutine did not get to run.
func longestStall(f func()) (longest time.Duration) {
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.Tick(20 * time.Millisecond)
		for last, running := time.Now(), true; running; last = time.Now() {
			select {
			case <-tick:
			case <-stop:
				running = false
			}
			longest = max(longest, time.Since(last))
		}
	}()
	defer func() {
		close(stop)
		<-stopped
	}()
	f()
	return
}
