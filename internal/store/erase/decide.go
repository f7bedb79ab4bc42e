package erase

import (
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Class determines how soon values are erased, and how much time that may take. A pass of one class does not wait for the other.
type Class uint8

const (
	// Urgent is for secrets.
	Urgent Class = iota
	// Routine is for all other values.
	Routine
	classes
)

// Table has what Decide needs of a table.
type Table struct {
	// Redacted is true if a field has debug_redact.
	Redacted  bool
	NoJournal bool
}

// MayHaveMissed reports whether an update of a batch may have replaced a message that the watch did not deliver.
// The gap is in the batch itself, or in an earlier one since which the watch has not caught up.
func MayHaveMissed(a protocol.Arrival) bool { return a.Skip.Open || !a.CaughtUpBefore }

// Decide reports whether the values before an update must be erased. mayHaveMissed is true unless the node is sure that it has
// received the key's previous message. That may have been a purge marker, which a later write removes from the bucket.
func Decide(t Table, op kv.Op, reason kv.Reason, mayHaveMissed bool) (c Class, erases bool) {
	// A repair can't tell a purge from a delete. Its rows are scattered, so erasing them rewrites most of the store.
	purged := op == kv.OpPurge || op == kv.OpDelete && reason == kv.ReasonRepair && (t.Redacted || t.NoJournal)
	switch {
	case t.Redacted:
		return Urgent, purged || mayHaveMissed
	case t.NoJournal && purged:
		return Urgent, true
	}
	// Many tables have no_journal because they are busy, and their nodes miss writes all the time.
	return Routine, purged || t.NoJournal && mayHaveMissed
}

const (
	// gather is the least time before a pass, so that a burst of purges needs only one.
	gather = time.Second
	// The pause after a failure doubles from minRetry to maxRetry.
	minRetry, maxRetry = 2 * time.Second, time.Minute
)

// spread returns the time over which the nodes of a fleet begin their passes.
func (c Class) spread(storeBytes uint64) time.Duration {
	if c == Urgent {
		return 2 * time.Second
	}
	return min(2*time.Second+time.Duration(storeBytes>>24)*time.Second, 10*time.Minute)
}

// rest returns the pause after a pass that has worked for some time.
func (c Class) rest(worked time.Duration) time.Duration {
	if c == Urgent {
		return max(2*time.Second, backoff.Rest(worked, 10, 10*time.Minute))
	}
	return max(time.Minute, backoff.Rest(worked, 100, time.Hour))
}

// FirstList recognizes the first listing of a bucket into an empty store. A message that the bucket had before that listing hides
// no purge that matters, since the store never had the values before it. The zero value is for a store that is not empty.
type FirstList struct {
	// Open is true while the store has only what that watch has delivered.
	Open bool
	head uint64
}

// Next takes each batch in order, and returns the revision up to which its updates hide no purge. listedTo is the log's last
// revision when the batch's watch began its listing, or 0 if the batch is not from such a watch.
func (f *FirstList) Next(listedTo uint64) uint64 {
	if f.Open && listedTo != 0 && (f.head == 0 || f.head == listedTo) {
		f.head = listedTo
	} else {
		*f = FirstList{}
	}
	return f.head
}
