// Package trim decides when the delete markers of owned tables leave a bucket, and when a fold may have missed one.
package trim

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

const (
	// Life is the least time that a marker stays in a bucket with room.
	Life = time.Hour
	// Spare is the least number of markers that a bucket with room keeps.
	Spare = 10_000
	// ShortLife is the least time that a marker stays in any bucket.
	ShortLife = 4 * time.Second
	// longLife replaces Life in a bucket that evicts.
	longLife = 24 * time.Hour

	// Markers go early once this share of a limit is in use. A bucket that evicts waits until it is nearlyFull.
	crowded, nearlyFull = 0.8, 0.9
	// relief is the share that is then freed beyond that, so that removals come in few rounds.
	relief = 0.1
	// A bucket with this much room loses no marker early, whatever share is in use.
	AmpleBytes, AmpleMessages = 64 << 20, 500_000
	// A bucket with less room than this is Full.
	fullBytes, fullMessages = 4 << 10, 16
	// markerBytes is about what the server stores for a marker beside its key.
	markerBytes = 100
)

// Size is an amount of messages. In a limit, 0 means none.
type Size struct{ Bytes, Messages uint64 }

// Bucket is the state of a bucket, as far as its markers depend on it.
type Bucket struct {
	// Last is the last revision.
	Last        uint64
	Size, Limit Size
	// Early is the bucket's record, and EarlyAge the time since it was written.
	Early    Record
	EarlyAge time.Duration
	// Evicts is true if values can expire in the bucket. No audit then finds a missed delete of a row without an owner.
	Evicts bool
	// Discards is true if the bucket drops old messages at its limit, and so refuses no write.
	Discards bool
	// Sealed is true if the bucket refuses removals.
	Sealed bool
}

func share(amount, limit uint64) float64 {
	if limit == 0 {
		return 0
	}
	return float64(amount) / float64(limit)
}

func (b Bucket) shareOf(s Size) float64 {
	return max(share(s.Bytes, b.Limit.Bytes), share(s.Messages, b.Limit.Messages))
}

// Used returns the share of the limit that is in use, or 0 without a limit.
func (b Bucket) Used() float64 { return b.shareOf(b.Size) }

// MarkerShare estimates the share of the limit that a key's marker takes.
func (b Bucket) MarkerShare(key string) float64 {
	return b.shareOf(Size{markerBytes + uint64(len(key)), 1})
}

// Full reports whether the bucket may have refused a Record just now. A cleaner then removes a few markers before it records them.
func (b Bucket) Full() bool {
	return !b.Discards && b.shareOf(Size{b.Size.Bytes + fullBytes, b.Size.Messages + fullMessages}) > 1
}

// Excess returns the share of the limit to free early. It is 0 unless the bucket is about to refuse writes.
// recent is the share of the markers that are younger than ShortLife. As many again are expected.
func Excess(b Bucket, recent float64) float64 {
	expected, most := b.Used()+recent, crowded
	if b.Evicts {
		most = nearlyFull
	}
	ample := b.shareOf(Size{AmpleBytes, AmpleMessages})
	most = max(most, 1-ample)
	if expected <= most {
		return 0
	}
	return expected - most + min(relief, ample/2)
}

// Fate is what a cleaner does with a marker.
type Fate uint8

const (
	// Stays means that the marker is kept.
	Stays Fate = iota
	// Goes means that the marker is removed.
	Goes
	// GoesEarly means that the marker is removed once the bucket's Record covers it.
	GoesEarly
)

// Marker describes a delete marker.
type Marker struct {
	Revision uint64
	Age      time.Duration
	// Newer counts the markers after it.
	Newer int
}

// FateOf decides about a marker. excess is what is left of Excess once the older markers are gone. The newest marker always
// stays, so the log keeps its last message.
func FateOf(b Bucket, m Marker, excess float64) Fate {
	life := Life
	if b.Evicts {
		life = longLife
	}
	switch {
	case b.Sealed, m.Newer == 0, m.Age < ShortLife:
		return Stays
	case m.Age >= life && m.Newer >= Spare, m.Revision <= b.Early.UpTo:
		return Goes
	case excess > 0:
		return GoesEarly
	}
	return Stays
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
// fold can have been behind. A fifth of life is a margin, since nodes differ in their clocks.
func MayHaveMissed(took, life time.Duration) bool { return took >= life-life/5 }

// Log removes messages from a bucket. It is safe for concurrent use.
type Log interface {
	// State returns the state for a cleaner. That of a mirror has the size and the limit of its origin, if that is fuller.
	State(ctx context.Context) (Bucket, error)
	// LocalState returns the state for a fold. It does not ask the origin of a mirror.
	LocalState(ctx context.Context) (Bucket, error)
	// Record stores r unless the bucket's record reaches as far. Once it has returned nil, LocalState shows that.
	Record(ctx context.Context, r Record) error
	// Remove removes the key's messages as Below decides, and writes no marker.
	Remove(ctx context.Context, key string, seen Message) error
	// Mark writes a delete marker if the key has no message, and otherwise does nothing.
	Mark(ctx context.Context, key string) error
	// IsFull reports whether err is that of a write for which the bucket had no room.
	IsFull(err error) bool
}

// Trimmed is a bucket that has a Log.
type Trimmed interface{ Trimmer() Log }

// Limits is a Log that knows its bucket's limits without a request.
type Limits interface {
	// Unlimited reports whether the bucket is known to have no size limit.
	Unlimited() bool
}

// LogOf returns the Log of a bucket, or nil if it has none.
func LogOf(b kv.Watcher) Log {
	if t, ok := b.(Trimmed); ok {
		return t.Trimmer()
	}
	return nil
}
