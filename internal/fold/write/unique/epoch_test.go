package unique_test

import (
	"math"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/fold/write/unique"
)

// epochs are those of a bucket with the default duplicate window.
var epochs = unique.Epochs{Created: 1_700_000_000_123_456_789, Window: 2 * time.Minute}

// Writers of different releases exclude each other only if they derive the same claims, so these must never change.
// They were computed with Python's hashlib.
func TestFormatOfClaims(t *testing.T) {
	for _, test := range []struct {
		bucket, tuple string
		epoch         int64
		link          uint64
		id            string
		stripe        int
	}{
		{"users", "ada", 0, 0, "ctrgS95slM3ecec0DpuVQA", 15},
		{"users", "ada", 0, 42, "tTow8-5s3FYA7vtU5NR0rQ", 15},
		{"users", "ada", 7, 0, "J0vu5_zWGU1y3ru7L3y7ZA", 38},
		{"staff", "ada", 0, 0, "2sPvI5MaA9qKCtr5QtSA0Q", 36},
		{"users", "\x00a b\xff", 1234567, math.MaxUint64, "AoTgVBxUDOh9QbdbEm6v7Q", 16},
	} {
		chain := epochs.Chain(test.bucket, test.tuple, test.epoch)
		if id, stripe := chain.After(test.link), chain.Stripe(); id != test.id || stripe != test.stripe {
			t.Errorf("%q in %s, epoch %d, link %d: got the ID %s and stripe %d, want %s and %d",
				test.tuple, test.bucket, test.epoch, test.link, id, stripe, test.id, test.stripe)
		}
	}
}

func TestLengthsOfEpochs(t *testing.T) {
	for _, test := range []struct{ window, flight, lease, length time.Duration }{
		{2 * time.Minute, 4 * time.Second, 2 * time.Second, 108 * time.Second},
		{32 * time.Second, 4 * time.Second, 2 * time.Second, 20 * time.Second},
		{8 * time.Second, time.Second, 500 * time.Millisecond, 5 * time.Second},
	} {
		e := unique.Epochs{Created: epochs.Created, Window: test.window}
		length := e.Start(1).Sub(time.Unix(0, e.Created))
		if e.Flight() != test.flight || e.Lease() != test.lease || length != test.length {
			t.Errorf("window %v: got the flight, lease and epoch %v, %v and %v, want %v, %v and %v",
				test.window, e.Flight(), e.Lease(), length, test.flight, test.lease, test.length)
		}
	}
}

func TestEpochsOfATime(t *testing.T) {
	for _, test := range []struct {
		age        time.Duration // of the bucket
		at, oldest int64
	}{
		{-time.Hour, 0, 0},
		{0, 0, 0},
		{108*time.Second - 1, 0, 0},
		{108 * time.Second, 1, 0},
		{112*time.Second - 1, 1, 0},
		{112 * time.Second, 1, 1},
		{1080 * time.Second, 10, 9},
	} {
		now := time.Unix(0, epochs.Created).Add(test.age)
		if at, oldest := epochs.At(now), epochs.Oldest(now); at != test.at || oldest != test.oldest {
			t.Errorf("after %v: got At %d and Oldest %d, want %d and %d", test.age, at, oldest, test.at, test.oldest)
		}
	}
}
