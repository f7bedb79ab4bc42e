package settle

import (
	"fmt"
	"time"
)

// A mirror whose server loses power can end before the cursors of its nodes:
//
//	origin   10 11 12 13
//	mirror   10            11 to 13 were not synced
//	node     10 11 12 13
//
// Nothing is lost as long as the origin has those revisions. The mirror copies them again, with the same times, and the
// node goes on.

// MirrorPatience is how long a mirror must have had nothing to copy before that counts as its origin's answer.
const MirrorPatience = time.Minute

// OriginAnswer is what a mirror's origin says about a node's cursor and samples.
type OriginAnswer uint8

const (
	// OriginUnknown means that the origin was not asked, or did not answer.
	OriginUnknown OriginAnswer = iota
	// OriginHas means that the origin has reached the cursor, and contradicts no sample.
	OriginHas
	// OriginLacks means that the origin ends before the cursor, or has another message at a sampled revision.
	OriginLacks
)

// ShortMirror describes a mirror that ends before a node's cursor.
type ShortMirror struct {
	// Differs is true if the mirror has another message at a revision that the node has sampled.
	Differs bool
	Origin  OriginAnswer
	// Idle is how long the mirror has been connected to its origin with nothing to copy.
	Idle time.Duration
}

// MirrorIsBehind reports whether the node waits for the mirror. Otherwise the log counts as rewound.
// Waiting proves nothing: the samples are checked as usual once the mirror has reached the cursor.
func MirrorIsBehind(m ShortMirror) bool {
	switch {
	case m.Differs, m.Origin == OriginLacks:
		return false
	case m.Origin == OriginHas:
		return true
	}
	return m.Idle < MirrorPatience
}

// MirrorCanBeAudited reports whether a node's rows may be compared with a listing of a mirror. A mirror that copies
// revisions again skips those that were overwritten meanwhile. Until it has caught up, it lacks both values of such a
// key.
//
// lag is the number of messages that the mirror has yet to copy. A restarted mirror knows that only once it is
// connected. unproven is true if the node did not find its cursor's message.
func MirrorCanBeAudited(connected bool, lag uint64, unproven bool) bool {
	return lag == 0 && (connected || !unproven)
}

// BehindError means that a watch can't open until a mirror has reached its cursor.
type BehindError struct {
	Bucket       string
	Cursor, Last uint64
	// Connected is true if the mirror hears from its origin.
	Connected bool
	Origin    OriginAnswer
	// Unasked is why the origin gave no answer, or nil. It is not wrapped, since the wait does not depend on it.
	Unasked error
}

func (e *BehindError) Error() string {
	s := fmt.Sprintf("bucket %q: waiting for the mirror to reach revision %d: it ends at %d, as after a power cut",
		e.Bucket, e.Cursor, e.Last)
	switch {
	case !e.Connected:
		return s + ", and has no contact with its origin"
	case e.Unasked != nil:
		return fmt.Sprintf("%s; can't check that its origin has that revision: %v", s, e.Unasked)
	}
	return s
}

// Hint returns advice for the operator.
func (e *BehindError) Hint() string {
	const serves = "the node serves its rows, and goes on by itself once the mirror has caught up"
	switch {
	case !e.Connected:
		return serves + "; check that the origin's servers are up, and that the leaf node is connected"
	case e.Origin == OriginHas:
		return serves + "; if the origin has removed its latest messages, that takes one more write to any key"
	}
	return serves
}
