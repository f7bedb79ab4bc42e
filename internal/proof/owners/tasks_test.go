package owners

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestANewWatchEndsTheFailuresOfAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog("tunnels")
		n := startNode(t, log)
		time.Sleep(time.Second)
		heartbeats := core.Tasks(n).Failures.Reporter(failure.Heartbeats)
		heartbeats.Report(errors.New("clean up after dead sessions: watch lost"))
		if side := n.Status().Side; len(side) != 1 {
			t.Fatalf("before the new watch, the failures are %v", side)
		}
		log.Inject(kvtest.Fault{At: kvtest.PointNext, Fail: true})
		testkit.Value(log.Put(t.Context(), "other", nil, kv.PutOptions{}))
		time.Sleep(2 * time.Second)
		if s := n.Status(); !s.WatchUp || len(s.Side) != 0 {
			t.Errorf("watch up: %v, failures: %v", s.WatchUp, s.Side)
		}
	})
}

func TestCommitsWakeOnlyTheTasksThatAskForThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog("tunnels")
		g := core.Tasks(startNode(t, log))
		count := func(s *task.Signal) *atomic.Int64 {
			var n atomic.Int64
			g.Add(task.Task{Wake: []*task.Signal{s}, Do: func(context.Context) (task.Next, error) {
				n.Add(1)
				return task.Next{}, nil
			}})
			return &n
		}
		changes, commits := count(&g.Changed), count(&g.Committed)
		for i := range 10 {
			// Each write has its own key. An overwrite can lead to a routine audit, which is a change.
			testkit.Value(log.Put(t.Context(), fmt.Sprint("other", i), nil, kv.PutOptions{}))
			time.Sleep(time.Second)
			if changed, committed := changes.Swap(0), commits.Swap(0); committed == 0 || i > 0 && changed > 0 {
				t.Errorf("write %d: %d attempts for changes, and %d for commits", i, changed, committed)
			}
		}
	})
}
