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
