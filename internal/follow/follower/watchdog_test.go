package follower

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestRestartsAfterManyQuickOnesStillCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = time.Minute
		w := NewWatchdog(limit, slog.New(slog.DiscardHandler))
		stuckAfter := func(d time.Duration) bool {
			<-time.After(d) // virtual time
			synctest.Wait()
			return w.Stuck() != nil
		}
		w.Worker.Start(CallHook)
		defer w.Worker.Stop()
		for range 10 * exactRestarts {
			w.Worker.Restart()
		}
		for i := range 5 {
			if stuckAfter(limit * 9 / 10) {
				t.Fatalf("stuck at slow step %d, which is within the limit", i)
			}
			w.Worker.Restart()
		}
		if !stuckAfter(limit) {
			t.Fatal("not stuck after the limit")
		}
		w.Worker.Restart()
		if w.Stuck() != nil {
			t.Fatal("still stuck after a restart")
		}
	})
}

// The timer of the earlier call may still run, may have fired between the calls, or may wait for its next warning.
func TestACallIsStuckAtItsOwnLimit(t *testing.T) {
	const limit = 10 * time.Second
	for _, earlier := range []struct{ took, pause time.Duration }{{0, limit / 2}, {0, 2 * limit}, {2 * limit, 0}} {
		synctest.Test(t, func(t *testing.T) {
			w := NewWatchdog(limit, slog.New(slog.DiscardHandler))
			stuckAfter := func(d time.Duration) bool {
				time.Sleep(d) // virtual
				synctest.Wait()
				return w.Stuck() != nil
			}
			w.Worker.Start(CallHook)
			stuckAfter(earlier.took)
			w.Worker.Stop()
			between := stuckAfter(earlier.pause)
			w.Worker.Start(CallHook)
			defer w.Worker.Stop()
			if early, due := stuckAfter(limit-1), stuckAfter(1); between || early || !due {
				t.Errorf("after %+v: stuck between the calls %v, before the limit %v, at it %v", earlier, between, early, due)
			}
		})
	}
}
