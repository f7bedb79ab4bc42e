// Package jitter is the one source of the random pauses and orders that keep nodes from acting together.
//
// It draws from crypto/rand, so it has no state of its own, and a test seeds it with cryptotest.SetGlobalRandom.
package jitter

import (
	crypto "crypto/rand"
	"encoding/binary"
	"math/rand/v2"
	"time"
)

type source struct{}

func (source) Uint64() uint64 {
	var b [8]byte
	_, _ = crypto.Read(b[:]) // it never fails
	return binary.LittleEndian.Uint64(b[:])
}

// Below returns a random number or time from 0 up to n, without n. It returns 0 if n is not positive.
func Below[N int | time.Duration](n N) N {
	if n <= 0 {
		return 0
	}
	return N(rand.New(source{}).Int64N(int64(n)))
}

// Fraction returns a random number from 0 up to 1, without 1.
func Fraction() float64 { return rand.New(source{}).Float64() }

// Shuffle puts the elements of s in a random order.
func Shuffle[E any](s []E) {
	rand.New(source{}).Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}
