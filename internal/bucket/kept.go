package bucket

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file has the decisions for writing a kept row: one that the bucket has evicted, and that nodes still serve.
//
// Such a write takes the row from its node, and expects the key to have no message, or only its age-out marker. That
// condition alone would lose an update:
//
//	revision 5    a = 1    evicted; the last write that a lagging node has applied
//	revision 9    a = 2    evicted too
//	revision 12            the bucket's first revision
//
// The key has no message, so the server would accept a write that is based on a = 1. The node therefore first applies
// everything up to revision 11, or finds that it can't. A later write is still in the bucket, and fails the condition.

// LeavesRow reports whether nodes may keep a row for a key whose last message has that operation. 0 is no message.
func LeavesRow(last kv.Op) bool { return last == 0 || last == kv.OpAgedOut }

// IsBounded reports whether a log has or had a max age or the discard policy "old". seenEvicting is the cursor's.
// TTLs alone don't count, since whoever sets one wants the row to end.
func IsBounded(r kv.Retention, seenEvicting bool) bool {
	wasBounded := seenEvicting && !r.EvictsCurrentValues
	return r.MaxAge > 0 || r.EvictsByLimit || wasBounded
}

// EvictedUpTo returns a revision after which the log has evicted nothing.
func EvictedUpTo(log kv.LogInfo) uint64 {
	// A message that never expires, such as a fence record, keeps First from advancing.
	evictsInOrder := log.Retention.EvictsCurrentValues && !log.Retention.EvictsInside
	if evictsInOrder && !log.Mirror {
		return max(log.First, 1) - 1
	}
	return log.Last + log.Lag
}

// OldEnoughToEvict reports whether a bounded log may have evicted a value of that age. It allows for clock skew.
func OldEnoughToEvict(r kv.Retention, age time.Duration) bool {
	return r.EvictsByLimit || age >= r.MaxAge-r.MaxAge/10
}

// Expected returns the version that a condition asks of a key's last message. It is unknown for no message.
func Expected(at kv.Version) kv.Version {
	if at == kv.NoMessage() {
		return kv.Version{}
	}
	return at
}
