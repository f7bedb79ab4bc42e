package nodes

import (
	"cmp"
	"context"
	goruntime "runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
)

// reconcilerBytes returns how much of the heap stop frees.
func reconcilerBytes(stop func()) int {
	heap := func() int {
		synctest.Wait()
		goruntime.GC()
		goruntime.GC() // empties the pools
		var m goruntime.MemStats
		goruntime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	stop()
	return before - heap()
}

func TestAThousandOfManyKeysFail(t *testing.T) {
	testkit.Long(t)
	const keys, bad = 100_000, 1000
	inWorld(t, func(t *testing.T, w *world) {
		for i := range keys {
			w.put(strconv.Itoa(i), uint32(i%(keys/bad)))
		}
		pass(time.Second)
		var good, failAfter atomic.Int64
		ctx, stop := context.WithCancel(t.Context())
		w.start(ctx, func(ctx context.Context, _ ft.RouteKey, row *route) error {
			if row.GetPort() == 0 {
				return cmp.Or(backoff.Sleep(ctx, time.Duration(failAfter.Load())), errOutside)
			}
			good.Add(1)
			return nil
		})
		want(t, "good calls before any time has passed", good.Swap(0), keys-bad)
		want(t, "failing keys", w.status().Failing, bad)
		want(t, "their sample", len(w.status().FailingKeys), 10)
		pass(10 * time.Second)
		wantBetween(t, "retries in 10 s", w.status().Failures-bad, 900, 1000)
		want(t, "log lines", strings.Count(w.logged.take(), "reconcile failed"), 1)

		failAfter.Store(int64(time.Minute))
		pass(time.Second)
		for i := range 500 {
			w.put(strconv.Itoa(100*i+1), 443)
		}
		synctest.Wait()
		for i := range 10 { // corrections; the two running retries may be of these keys
			w.put(strconv.Itoa(100*i), 443)
		}
		want(t, "running retries", w.status().Running, 2)
		wantBetween(t, "good calls during slow retries, before any time has passed", good.Load(), 508, 510)

		perKey := reconcilerBytes(stop) / keys
		t.Logf("%d bytes for each key", perKey)
		wantBetween(t, "bytes for each key", perKey, 50, 200)
	})
}

func TestChangesOfBusyKeysTakeNoMemory(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ctx, stop := context.WithCancel(t.Context())
		w.start(ctx, func(ctx context.Context, _ ft.RouteKey, _ *route) error { return backoff.Sleep(ctx, time.Hour) })
		for port := range uint32(200) {
			for i := range 100 {
				w.put(strconv.Itoa(i), port)
			}
			synctest.Wait()
		}
		want(t, "applied updates", w.Status().Updates, 20_000)
		want(t, "queued keys", w.status().Queued, 96)
		if held := reconcilerBytes(stop); held > 200_000 {
			t.Errorf("100 keys hold %d bytes", held)
		}
	})
}

func TestChangesGoBeforeASlowFirstPass(t *testing.T) {
	for _, workers := range []int{1, 4} {
		inWorld(t, func(t *testing.T, w *world) {
			for i := range 1000 {
				w.put(strconv.Itoa(i), 1)
			}
			w.start(t.Context(), func(ctx context.Context, key ft.RouteKey, row *route) error {
				if row.GetPort() == 1 {
					return cmp.Or(backoff.Sleep(ctx, 10*time.Second), errOutside)
				}
				return w.record(ctx, key, row)
			}, fold.Workers(workers))
			pass(55 * time.Second)
			w.put("999", 2)
			w.put("a", 2)
			w.put("b", 2)
			pass(10 * time.Second)
			w.wantCalls("within one slow call", "999=2 a=2 b=2")
		})
	}
}
