package bulk

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are in synctest bubbles.

const roundTrip = 100 * time.Millisecond

// readAll reads values of the given sizes. It returns the round trips, and the most bytes that were in flight.
func readAll(t *testing.T, sizes []int) (roundTrips, peak int) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		reads, inFlight, began := make([]int, len(sizes)), 0, time.Now()
		add := func(bytes int) {
			mu.Lock()
			defer mu.Unlock()
			inFlight += bytes
			peak = max(peak, inFlight)
		}
		err := ReadEach(t.Context(), len(sizes), func(_ context.Context, i int) (int, error) {
			reads[i]++
			add(sizes[i])
			time.Sleep(roundTrip)
			add(-sizes[i])
			return sizes[i], nil
		})
		if err != nil || slices.Min(reads) != 1 || slices.Max(reads) != 1 {
			t.Errorf("got %v, and %d to %d reads of a key, want one each", err, slices.Min(reads), slices.Max(reads))
		}
		roundTrips = int(time.Since(began) / roundTrip)
	})
	return roundTrips, peak
}

func TestSmallValuesTakeFewRoundTrips(t *testing.T) {
	for keys, want := range map[int]int{1: 1, 500: 6, 5000: 14} {
		if got, _ := readAll(t, slices.Repeat([]int{100}, keys)); got != want {
			t.Errorf("%d keys took %d round trips, want %d", keys, got, want)
		}
	}
}

func TestLargeValuesAfterSmallOnesDoNotFillTheServersQueue(t *testing.T) {
	const maxPending = 64 << 20 // the server's default
	for _, large := range []int{100, 1000, 5000} {
		sizes := slices.Concat(slices.Repeat([]int{100}, 5000-large), slices.Repeat([]int{1 << 20}, large))
		if _, peak := readAll(t, sizes); peak > maxPending*3/4 { // a reply is in base64
			t.Errorf("with %d large values, %d MiB were in flight, want at most 48", large, peak>>20)
		}
	}
}

func TestASlowRoundIsFollowedByASmallerOne(t *testing.T) {
	r := rounds{reads: 256, quickest: roundTrip}
	r.adapt(100, time.Second)
	if r.reads != 128 {
		t.Errorf("got %d reads, want 128", r.reads)
	}
}

func TestReadEachStopsAtAFailure(t *testing.T) {
	failure, reads := errors.New("failure"), make(chan int, 1000)
	err := ReadEach(t.Context(), cap(reads), func(_ context.Context, i int) (int, error) {
		reads <- i
		return 0, failure
	})
	if err != failure || len(reads) != minReads {
		t.Errorf("got %v after %d reads, want the failure after %d", err, len(reads), minReads)
	}
}

func TestWithin(t *testing.T) {
	for _, c := range []struct{ scope, prefix, wantScope, wantFilter string }{
		{">", "", ">", "filter"},
		{">", "route.a.", "route.a.", "filter"},
		{">", "no key", ">", ""},
		{"route.", "route.a.", "route.a.", "filter"},
		{"route.a.", "route.", "route.a.", ""},
		{"route.a.,route.b.", "route.a.x.", "route.a.,route.b.", ""},
	} {
		scope, err := kv.ParseScope(c.scope)
		got := Within(scope, c.prefix, "filter")
		if err != nil || got.Scope.String() != c.wantScope || got.Filter != c.wantFilter {
			t.Errorf("%+v: got %v, %q, %v", c, got.Scope, got.Filter, err)
		}
	}
}
