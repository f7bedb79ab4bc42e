// Package unique has the stream leader decide between writes that give one unique value to different rows.
//
// A write that gives a row a new value carries a claim: a message ID that every rival derives alike. The leader stores
// only the first message with an ID. So claims cover the writes of the last two minutes, and the writer's own check,
// which is in package gate, has to cover only the older ones. Nothing is locked, and a loser's row is never stored.
//
// The claims of one value in one epoch form a chain. The first has the link 0, and each later one has the revision of
// the message before it. A writer that finds a claim taken follows the chain to its end, checks the value against all
// rows up to there, and tries the next link. docs/adr/writes.md has the reasons.
package unique

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
	"time"
)

// This file derives the claims. All releases must derive them alike.

// Stripes is the number of keys that hold reservations. One more key holds the markers that cancel a row's claim.
const Stripes = 64

// Epochs divides the server's time for one bucket. The leader remembers a whole chain until nobody adds to it any more,
// so no ID is used twice. A bucket that sources this one would drop the second message.
type Epochs struct {
	// Created is the bucket's creation time in Unix nanoseconds, at which epoch 0 begins.
	Created int64
	// Window is how long the leader remembers an ID.
	Window time.Duration
}

// Flight is how long a message may take to reach the stream leader.
func (e Epochs) Flight() time.Duration { return min(4*time.Second, e.Window/8) }

// Lease is how long after a reservation its row may be sent.
func (e Epochs) Lease() time.Duration { return e.Flight() / 2 }

func (e Epochs) length() int64 { return int64(e.Window - 3*e.Flight()) }

// At returns the epoch of a time.
func (e Epochs) At(t time.Time) int64 { return max(t.UnixNano()-e.Created, 0) / e.length() }

// Oldest returns the oldest epoch whose messages may still arrive after t.
func (e Epochs) Oldest(t time.Time) int64 { return e.At(t.Add(-e.Flight())) }

// Start returns when an epoch begins.
func (e Epochs) Start(epoch int64) time.Time { return time.Unix(0, e.Created+epoch*e.length()) }

// Chain names the claims of one value in one epoch.
type Chain [sha256.Size]byte

// Chain returns that of an index entry's tuple. The bucket is part of it, since one stream may source several buckets.
func (e Epochs) Chain(bucket, tuple string, epoch int64) Chain {
	return sha256.Sum256(fmt.Appendf(nil, "%s %d %d %s", bucket, e.Created, epoch, tuple))
}

// After returns the claim that follows the message at a revision, or the first one if that is 0.
func (c Chain) After(revision uint64) string { return digest(strconv.AppendUint(c[:], revision, 10)) }

// Stripe returns where the chain's reservations are stored.
func (c Chain) Stripe() int { return int(c[0]) % Stripes }

// digest returns 22 characters.
func digest(b []byte) string {
	sum := sha256.Sum256(b)
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}
