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
	// longLife replaces Life where a gap leaves a fold with doubts that no listing settles.
	longLife = time.Hour
	// spare is the least number of markers that a bucket with room keeps.
	spare = 256
)

// Life returns the least time that a marker stays in a bucket with room. Each of its folds reads its head twice in that time.
func Life(nodes int) time.Duration { return pace.Interval(25*time.Second, 3*pace.Poll, nodes) }

// Bucket is the state of a bucket, as far as its markers depend on it.
type Bucket struct {
	// Rows counts the rows of sessions, and Nodes the readers.
	Rows, Nodes int
	// Crowded is true if over half of a size limit is in use.
	Crowded bool
	// Doubts is true if values can expire in the bucket, and a table keeps their rows.
	Doubts bool
	// Sealed is true if the bucket refuses removals.
	Sealed bool
}

// Due reports whether a marker should be removed. newer counts the markers after it. The newest always stays, so the log
// keeps its last message.
func Due(b Bucket, age time.Duration, newer int) bool {
	switch {
	case b.Sealed, newer == 0:
		return false
	case b.Crowded:
		return age >= ShortLife
	case b.Doubts && age < longLife:
		return false
	}
	return age >= Life(b.Nodes) && newer >= max(spare, b.Rows)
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

// MayHaveMissed reports whether a marker may have been removed before a fold received it. The fold has caught up with a head
// of the log, and took is the time since it asked for the head before that one. A fifth of life is a margin, since nodes differ
// in their clocks and in their count of the fleet.
func MayHaveMissed(took, life time.Duration) bool { return took >= life-life/5 }

// Log removes messages from a bucket. It is safe for concurrent use.
type Log interface {
	// State returns all but Bucket.Rows. It assumes that a table keeps expired rows.
	State(ctx context.Context) (Bucket, error)
	// Remove removes the key's messages as Below decides, and writes no marker.
	Remove(ctx context.Context, key string, seen Message) error
	// Mark writes a delete marker if the key has no message, and otherwise does nothing.
	Mark(ctx context.Context, key string) error
	// IsFull reports whether err is that of a write for which the bucket had no room.
	IsFull(err error) bool
}

// LogOf returns the Log of a bucket, or nil if it has none.
func LogOf(b kv.Bucket) Log {
	if t, ok := b.(interface{ Trimmer() Log }); ok {
		return t.Trimmer()
	}
	return nil
}
