package bucket

import (
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file tracks whether a log may have evicted current values while it was being watched.
//
// Three facts go by the word "evicts". Each has one owner:
//   - The settings evict now: kv.Retention, from one reading of the log.
//   - They did at some reading since a watch opened: an EvictionRisk. It decides whether a gap in that watch is harmless.
//   - The log has evicted a value, ever: kv.Cursor.SeenEvicting, which package machine sets and the store keeps. It decides
//     whether a key that the log does not list was deleted.

// EvictionRisk is the strictest retention among all readings since a watch opened. Raising or removing a limit does not bring back
// what it evicted, so only Reset lowers it. The zero value has no risk. It is safe for concurrent use.
type EvictionRisk struct {
	mu           sync.Mutex
	possible     bool
	ageLimit     time.Duration
	shortestLife time.Duration
}

// Reset starts over with the reading at which a watch opens.
func (k *EvictionRisk) Reset(r kv.Retention) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.possible, k.ageLimit, k.shortestLife = r.EvictsCurrentValues, r.AgeLimit, shortestLife(r)
}

// Note adds a later reading.
func (k *EvictionRisk) Note(r kv.Retention) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.possible = k.possible || r.EvictsCurrentValues
	k.ageLimit, k.shortestLife = min(k.ageLimit, r.AgeLimit), min(k.shortestLife, shortestLife(r))
}

// Possible reports whether any reading allowed evicting a current value.
func (k *EvictionRisk) Possible() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.possible
}

// AgeLimit returns the lowest kv.Retention.AgeLimit, which is 0 if any reading had none.
func (k *EvictionRisk) AgeLimit() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.ageLimit
}

// TooYoung reports whether a message that was written after writtenAt is too young to have been evicted by now. Both are
// server times in Unix nanoseconds, or 0 if unknown.
func (k *EvictionRisk) TooYoung(writtenAt, now int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	life := k.shortestLife.Nanoseconds()
	return protocol.GapHoldsNoEviction(protocol.GapAge{AgeOnly: life > 0, MaxAge: life, Noted: life, WrittenAt: writtenAt, Now: now})
}

// shortestLife returns the time for which a log keeps each current value at least.
func shortestLife(r kv.Retention) time.Duration {
	const shortestTTL = time.Second // the server refuses less
	switch {
	case r.EvictsByLimit:
		return 0
	case !r.EvictsInside:
		return r.MaxAge
	case r.MaxAge > 0:
		return min(r.MaxAge, shortestTTL)
	}
	return shortestTTL
}

// FirstForConsumer returns the first revision of a log as a new consumer after cursor finds it. first is from the stream's state,
// and delivered from the consumer's. The server silently starts a consumer past removed messages, which first may not show yet.
func FirstForConsumer(cursor, first, delivered uint64) uint64 {
	if protocol.ConsumerStartsAt(cursor, delivered) {
		return first
	}
	return max(first, delivered+1)
}

// KeepsDoubtfulRow reports whether a restore keeps a row that may have been evicted or deleted. last is the operation of the key's
// last message in the bucket, or 0 if there is none. A delete marker settles the doubt, and the watch after the restore may
// begin past it.
func KeepsDoubtfulRow(last kv.Op) bool { return !last.Removes() }
