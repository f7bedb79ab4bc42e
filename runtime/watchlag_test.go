package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

// catchUp is a fold that finds a backlog when its watch opens, and commits that in groups of 50.
type catchUp struct {
	*rig.Tables
	log  *kvtest.Log
	open chan struct{}
}

func withCatchUp(t *testing.T, rows, rowBytes int, test func(*testing.T, *catchUp)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := &catchUp{log: rig.NewLog(), open: make(chan struct{})}
		for i := range rows {
			rig.SetRoute(t, c.log, rig.Route("t", fmt.Sprint(i), strings.Repeat("x", rowBytes)))
		}
		c.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Do: func(*kvtest.Log) { <-c.open }})
		o := rig.StartOptions{Fold: runtime.Options{Batch: runtime.BatchOptions{Max: 50, BulkMax: 50}}}
		c.Tables = rig.Start(t, c.log, rig.OpenStore(t, rig.Backends[0], dir), o)
		test(t, c)
		c.Close(t)
	})
}

// run lets the fold catch up, and returns how long that took.
func (c *catchUp) run(t *testing.T) time.Duration {
	synctest.Wait()
	began := time.Now()
	close(c.open)
	c.CaughtUp(t, c.log)
	return time.Since(began)
}

// take starts a watch with a buffer of 10 that calls each for its first n events. The channel gets its error, or nil.
func (c *catchUp) take(ctx context.Context, n int, each func(taken int)) <-chan error {
	ended := make(chan error, 1)
	go func() {
		taken := 0
		for e, err := range c.Routes.Watch(ctx, nil, runtime.WithBuffer(10)) {
			if taken++; err == nil && e.Rev.Seq() != uint64(taken) {
				err = fmt.Errorf("event %d has revision %d", taken, e.Rev.Seq())
			}
			if err != nil || taken == n {
				ended <- err
				return
			}
			each(taken)
		}
	}()
	return ended
}

func TestAWatchThatKeepsUpGetsACatchUpWithoutDelayingIt(t *testing.T) {
	const rows = 500
	withCatchUp(t, rows, 1, func(t *testing.T, c *catchUp) {
		steady := c.take(t.Context(), rows, func(int) { time.Sleep(10 * time.Millisecond) })
		waiting := c.take(t.Context(), rows, func(int) { // as a write in the loop does
			testkit.Check(c.Fold.WaitApplied(t.Context(), runtime.Seq(rows)))
		})
		const deliveries, slowLink = rows / 50, 300 * time.Millisecond
		c.log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: deliveries, Delay: slowLink, Limit: 50})
		if took := c.run(t); took != deliveries*slowLink {
			t.Errorf("the catch-up took %v", took)
		}
		testkit.Must(t, testkit.Receive(t, "the steady watch ends", steady))
		testkit.Must(t, testkit.Receive(t, "the waiting watch ends", waiting))
	})
}

// The backlog of 32 MiB is twice what a watch holds.
const largeRows, largeRowBytes = 1024, 32 << 10

func TestACatchUpWaitsForAWatchThatIsFull(t *testing.T) {
	withCatchUp(t, largeRows, largeRowBytes, func(t *testing.T, c *catchUp) {
		var furthest atomic.Int64
		ended := c.take(t.Context(), largeRows, func(taken int) {
			furthest.Store(max(furthest.Load(), int64(c.Fold.Cursor().Revision())-int64(taken)))
			time.Sleep(time.Millisecond)
		})
		c.run(t)
		testkit.Must(t, testkit.Receive(t, "the watch ends", ended))
		if limit := int64(largeRows/2 + 50); furthest.Load() > limit {
			t.Errorf("the watch was %d events behind, want at most %d", furthest.Load(), limit)
		}
	})
}

func TestSlowWatchesDelayACatchUpOnlyBriefly(t *testing.T) {
	withCatchUp(t, largeRows, largeRowBytes, func(t *testing.T, c *catchUp) {
		var caughtUp atomic.Bool
		release := make(chan struct{})
		stuck := c.take(t.Context(), largeRows, func(int) { <-release })
		slow := c.take(t.Context(), largeRows, func(int) {
			if !caughtUp.Load() {
				time.Sleep(100 * time.Millisecond)
			}
		})
		if took := c.run(t); took > 4*time.Second {
			t.Errorf("the catch-up took %v", took)
		}
		caughtUp.Store(true)
		close(release)
		for _, ended := range []<-chan error{stuck, slow} {
			if err := testkit.Receive(t, "the watch ends", ended); !errors.Is(err, runtime.ErrLagged) {
				t.Errorf("the watch ends with %v", err)
			}
		}
	})
}

func TestAStuckWatchDelaysNoCommit(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		release := make(chan struct{})
		defer close(release)
		began := time.Now()
		for range 5 {
			watch(tb.Routes.Table, nil, func(*ft.RouteEvent) string { <-release; return "" }, runtime.WithBuffer(1))
			for range 3 {
				synctest.Wait()
				rig.SetRoute(t, log, rig.Route("t", "a", "x"))
				tb.CaughtUp(t, log)
			}
		}
		if took := time.Since(began); took >= time.Second {
			t.Errorf("the commits took %v", took)
		}
	})
}

func TestReconcileGetsEveryKeyOfACatchUp(t *testing.T) {
	feedTest(t, rig.StartOptions{}, func(t *testing.T, log *kvtest.Log, tb *rig.Tables) {
		const rows = runtime.DefaultWatchBuffer + 100
		var calls atomic.Int32
		ended := make(chan error, 1)
		go func() {
			ended <- tb.Routes.Reconcile(t.Context(), func(context.Context, ft.RouteKey, *foldtestv1.Route) error {
				calls.Add(1)
				time.Sleep(time.Millisecond)
				return nil
			})
		}()
		time.Sleep(time.Second)
		for i := range rows {
			rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "x"))
		}
		time.Sleep(5 * time.Second)
		if calls.Load() != rows || len(ended) > 0 {
			t.Errorf("%d calls for %d rows; Reconcile has returned: %v", calls.Load(), rows, len(ended) > 0)
		}
	})
}
