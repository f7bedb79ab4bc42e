package jitter

import (
	"fmt"
	"testing"
	"testing/cryptotest"
	"time"
)

func TestSeedRepeatsTheDraws(t *testing.T) {
	draw := func(seed uint64) string {
		cryptotest.SetGlobalRandom(t, seed)
		order := []int{1, 2, 3, 4, 5, 6, 7, 8}
		Shuffle(order)
		return fmt.Sprint(order, Below(time.Hour), Fraction())
	}
	first, again, other := draw(1), draw(1), draw(2)
	if first != again || first == other {
		t.Errorf("seed 1 gave %s and %s, and seed 2 gave %s", first, again, other)
	}
}

func TestBelowCoversItsRange(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	for n, want := range map[int]string{-1: "map[0:true]", 0: "map[0:true]", 3: "map[0:true 1:true 2:true]"} {
		seen := map[int]bool{}
		for range 100 {
			seen[Below(n)] = true
		}
		if fmt.Sprint(seen) != want {
			t.Errorf("Below(%d) gave %v, want %s", n, seen, want)
		}
	}
}
