// Package trim decides when the delete markers of owned tables leave a bucket, and when a fold may have missed one.
package trim

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// ShortLife is the least time that a marker stays, in a bucket that is short of room.
	ShortLife = 4 * time.Second
	// longLife is the least time that a marker stays in a bucket that evicts and has room.
	longLife = 24 * time.Hour
	// spare is the least number of markers that a bucket with room keeps.
	spare = 256
	// Shares of a size limit; see Due.
	crowded, nearlyFull = 0.5, 0.9
)

// Life returns the least time that a marker stays in a bucket with room. Each of its folds reads its head twice in that time.
func Life(nodes int) time.Duration { return pace.Interval(25*time.Second, 3*pace.Poll, nodes) }

// Bucket is the state of a bucket, as far as its markers depend on it.
type Bucket struct {
	// Rows counts the rows of sessions, and Nodes the readers.
	Rows, Nodes int
	// Last is the last revision.
	Last uint64
	// Limited is true if the bucket has a size limit. Used is the share of it that is in use, from 0 to 1.
	Limited bool
	Used    float64
	// Evicts is true if values can expire in the bucket. No audit then finds a missed delete of a row without an owner, and
	// those of earlier releases find none at all. So its markers stay for longLife, or until writes are about to fail.
	Evicts bool
	// Sealed is true if the bucket refuses removals.
	Sealed bool
}

// Due reports whether a marker should be removed. newer counts the markers after it. The newest always stays, so the log
// keeps its last message.
func Due(b Bucket, age time.Duration, newer int) bool {
	switch {
	case b.Sealed, newer == 0:
		return false
	case b.Evicts && b.Used <= nearlyFull && age < longLife:
		return false
	case b.Used > crowded:
		return age >= ShortLife
	}
	return age >= Life(b.Nodes) && newer >= max(spare, b.Rows)
}

// MayHaveRemoved reports whether a marker at revision first or later can have been due so far. It disregards Evicts, since
// nodes can differ in that.
func MayHaveRemoved(b Bucket, first uint64) bool {
	if b.Limited { // it may have been crowded
		return b.Last > first
	}
	return b.Last >= first+spare
}

// Message identifies a message. A re-created or rewound log can have another one at the same revision.
type Message struct {
	Revision uint64
	UnixNano int64
}

// MessageOf returns the identity of u.
func MessageOf(u *kv.Update) Message { return Message{u.Version.Seq(), u.UnixNano} }

// Below returns the revision below which a key's messages are removed in order to remove seen. last is the key's last message,
// which has just been read. If ok is false, nothing may be removed.
func Below(seen, last Message) (revision uint64, ok bool) {
	return seen.Revision + 1, seen.Revision != 0 && seen == last
}

// MayHaveMissed reports whether a marker may have been removed before a fold received it. took is the longest that the
// fold can have been behind. A fifth of life is a margin, since nodes differ in their clocks and in their count of the fleet.
func MayHaveMissed(took, life time.Duration) bool { return took >= life-life/5 }

// Log removes messages from a bucket. It is safe for concurrent use.
type Log interface {
	// State returns all but Bucket.Rows.
	State(ctx context.Context) (Bucket, error)
	// Remove removes the key's messages as Below decides, and writes no marker.
	Remove(ctx context.Context, key string, seen Message) error
	// Mark writes a delete marker if the key has no message, and otherwise does nothing.
	Mark(ctx context.Context, key string) error
	// IsFull reports whether err is that of a write for which the bucket had no room.
	IsFull(err error) bool
}

// LogOf returns the Log of a bucket, or nil if it has none.
func LogOf(b kv.Watcher) Log {
	if t, ok := b.(interface{ Trimmer() Log }); ok {
		return t.Trimmer()
	}
	return nil
}
