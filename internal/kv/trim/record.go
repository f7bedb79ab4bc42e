package trim

import (
	"fmt"
	"time"
)

// RecordKey is the key of a bucket's Record. Every role that may write rows may write it.
const RecordKey = "_fold.check.trimmed"

// recordFormat has a fixed length, since a full bucket may still take a message in place of one that is as large.
const recordFormat = "%016x %016x %016x"

// Record says how far cleaners have removed markers early. It is written before the removal. The zero value means none.
type Record struct {
	// UpTo is the highest revision of such a marker.
	UpTo uint64
	// Limit is the limit that the bucket had then.
	Limit Size
}

// Bytes returns the stored form of r.
func (r Record) Bytes() []byte {
	return fmt.Appendf(nil, recordFormat, r.UpTo, r.Limit.Bytes, r.Limit.Messages)
}

// ParseRecord returns the record in the message at a revision. One that can't be read covers all earlier revisions.
func ParseRecord(value []byte, revision uint64) (r Record) {
	if _, err := fmt.Sscanf(string(value), recordFormat, &r.UpTo, &r.Limit.Bytes, &r.Limit.Messages); err != nil {
		return Record{UpTo: revision}
	}
	r.UpTo = min(r.UpTo, revision) // a late write may have reached a re-created bucket
	return r
}

// TooSmall returns an error if the bucket has lost markers early within the last Life, and still has the same limit.
func (b Bucket) TooSmall(name string) *TooSmallError {
	if b.Limit == (Size{}) || b.Early.Limit != b.Limit || b.EarlyAge >= Life {
		return nil
	}
	byCount := share(b.Size.Messages, b.Limit.Messages) > share(b.Size.Bytes, b.Limit.Bytes)
	return &TooSmallError{Bucket: name, Limit: b.Limit, ByCount: byCount}
}

// TooSmallError means that a bucket has no room for the markers that should stay.
type TooSmallError struct {
	Bucket string
	Limit  Size
	// ByCount is true if the limit on messages is the tighter one.
	ByCount bool
}

func (e *TooSmallError) Error() string {
	limit := fmt.Sprint(e.Limit.Bytes, " bytes")
	if e.ByCount {
		limit = fmt.Sprint(e.Limit.Messages, " messages")
	}
	return fmt.Sprintf("bucket %q is too small: delete markers were removed early to stay within %s, so other clients' watches can miss deletes", e.Bucket, limit)
}

// BetterBytes returns a size limit to try next. It has room for the Spare markers of long keys.
func (e *TooSmallError) BetterBytes() uint64 { return max(2*e.Limit.Bytes, 4<<20) }

// Hint returns advice for the operator.
func (e *TooSmallError) Hint() string {
	if e.ByCount {
		return fmt.Sprintf("if NATS is a single server before 2.14.6, upgrade it, "+
			"or nodes may stop at its next restart; then run: nats stream edit KV_%s --max-msgs=-1", e.Bucket)
	}
	return fmt.Sprintf("run: fold bucket check %s --fix --max-bytes %d", e.Bucket, e.BetterBytes())
}

// Gap describes revisions that a fold has skipped.
type Gap struct {
	// First is the lowest of them, or 0 if there is none.
	First uint64
	// Age is the longest that one of them can have been in the bucket before the fold skipped it.
	Age time.Duration
}

// Merge returns a gap that covers both.
func (g Gap) Merge(other Gap) Gap {
	switch {
	case g.First == 0:
		return other
	case other.First == 0:
		return g
	}
	return Gap{min(g.First, other.First), max(g.Age, other.Age)}
}

// Fresh reports whether the gap is too young to have lost a marker. The bucket need not be asked about it.
func (g Gap) Fresh() bool { return !MayHaveMissed(g.Age, ShortLife) }

// Old reports whether the gap may have lost a marker of which there is no Record. Cleaners remove those after Life, and
// nats kv compact after half of it.
func (g Gap) Old() bool { return g.Age >= Life/2 }

// Doubted reports whether there is evidence that the gap has lost a marker. b must have been read after the fold skipped it.
func (g Gap) Doubted(b Bucket) bool { return g.Old() || b.Early.UpTo >= g.First || b.Full() }
