package catchup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The tests run on synctest's clock.

func join(q *Queue, n int) (all []*Turn) {
	for range n {
		all = append(all, q.Join(MinBacklog))
	}
	return all
}

func wantBegun(t *testing.T, all []*Turn, want int) {
	t.Helper()
	synctest.Wait()
	for i, turn := range all {
		if turn.Begun() != (i < want) {
			t.Fatalf("turn %d has begun: %t; want the first %d", i, turn.Begun(), want)
		}
	}
}

func TestTurnsAreTakenInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		q.SetTurns(3)
		all := join(&q, 6)
		wantBegun(t, all, 3)
		all[1].End()
		all[1].End()
		wantBegun(t, all, 4)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := all[4].Wait(ctx); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		all[4].End()
		wantBegun(t, all, 4)
		all[0].End()
		if all[4].Begun() || !all[5].Begun() {
			t.Error("a fold that has left got the turn")
		}
	})
}

func TestOnlySimilarBacklogsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		join(&q, 3)
		if q.Join(MinBacklog-1) != nil || q.Join(8*MinBacklog-1).Begun() || !q.Join(8*MinBacklog).Begun() || !q.Join(1<<64-1).Begun() {
			t.Error("wrong lane")
		}
	})
}

func TestStuckFoldsArePassedQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := join(new(Queue), 200)
		for _, want := range []int{6, 14, 30, 62, 126, 200} {
			time.Sleep(period)
			wantBegun(t, all, want)
		}
	})
}

func TestProgressKeepsATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := join(new(Queue), 9)
		for range 10 {
			all[0].Received(1, minBytes)
			all[1].Received(1, 1) // slow, beside one that is not
			time.Sleep(period)
			wantBegun(t, all, 2)
		}
		all[0].Received(1, minBytes)
		time.Sleep(period)
		wantBegun(t, all, 3) // one is stuck
		all[0].Received(1, 1)
		all[2].Received(1, 1)
		time.Sleep(period)
		wantBegun(t, all, 7) // all are slow
	})
}
