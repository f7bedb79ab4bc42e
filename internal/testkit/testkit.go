// Package testkit has the helpers that any test may need. It imports only the standard library, so a test that uses it
// does not link a server. The folders below it have the kits for NATS, nova and object stores.
package testkit

import (
	"iter"
	"math/rand/v2"
	"testing"
)

// Rand returns a generator with a fixed seed, and prints the seed if the test fails.
func Rand(tb testing.TB, seed1, seed2 uint64) *rand.Rand {
	tb.Helper()
	tb.Cleanup(func() {
		tb.Helper()
		if tb.Failed() {
			tb.Logf("seed: %d, %d", seed1, seed2)
		}
	})
	return rand.New(rand.NewPCG(seed1, seed2))
}

// Seeds yields the seeds 0 to n-1, or a tenth of them in the first tier. It stops at the first seed for which the test fails,
// and prints it.
func Seeds(tb testing.TB, n uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		var seed uint64
		defer func() { // runs after Fatal too
			if tb.Failed() {
				tb.Logf("seed: %d", seed)
			}
		}()
		for ; seed < Rounds(n); seed++ {
			if !yield(seed) || tb.Failed() {
				return
			}
		}
	}
}

// Rounds returns n, or a tenth of n, rounded up, in the first tier.
func Rounds[N int | uint64](n N) N {
	if !IsLong() {
		return (n + 9) / 10
	}
	return n
}
