// Package diverge finds out whether a NATS mirror has parted from its origin. That happens when the origin loses its
// newest messages, in a power cut or a restore, after the mirror has copied them:
//
//	              origin, before   origin, after   mirror
//	revision 10   a = 1            a = 1           a = 1
//	revision 11   b = 1            delete a        b = 1    ◄ the mirror skips the delete, since it has revision 11
//	revision 12                    c = 1           c = 1
//
// Both then end with the same message, and the server reports nothing. But a mirror keeps the revisions and the times
// of its origin, so a comparison of those shows it.
//
// [Compare] does that. [Tracker] decides when a node calls it, since the origin is not to be listed all day.
package diverge

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// KeySeen is the input of Differs.
type KeySeen struct {
	// Mirror and Origin are the key's last messages, read in that order. Their Version is zero if there is none.
	Mirror, Origin kv.KeyVersion
	// Passed is the mirror's last revision, read before those.
	Passed uint64
	// Partial is true if the mirror may lack any key: it has a filter, or evicts at a size limit.
	Partial bool
	// Proven is true if the origin is known to have lost messages that the mirror has copied.
	Proven bool
	// MaxAge is the mirror's, or 0. OriginMaxAge is the origin's.
	MaxAge, OriginMaxAge time.Duration
	// Now is not before the time of either server when it answered, in Unix nanoseconds.
	Now int64
}

// Differs reports whether the mirror holds something else for a key than its origin, and will go on doing so. Lag,
// expiry and a filter are no such difference. A key that the origin has no message of is one only if a loss is proven,
// since a purge leaves the same. Package setup reports that as a leftover.
func Differs(s KeySeen) bool {
	ours, theirs := s.Mirror.Version.Seq(), s.Origin.Version.Seq()
	switch {
	case theirs == 0 && !s.Proven, Same(s.Mirror, s.Origin):
		return false
	case max(ours, theirs) > s.Passed: // the key is being written, and the mirror copies that write
		return false
	case !isRow(s.Mirror) && !isRow(s.Origin):
		return false
	case ours > theirs:
		return !hasExpired(s.Mirror, s.OriginMaxAge, s.Now)
	case ours == theirs:
		return true
	}
	if ours == 0 && s.Partial {
		return false
	}
	return !hasExpired(s.Origin, s.MaxAge, s.Now)
}

func isRow(m kv.KeyVersion) bool { return m.Version.Seq() != 0 && m.Op == kv.OpPut }

// Same reports whether two messages are one. A revision alone does not show that, since it may be used twice.
func Same(a, b kv.KeyVersion) bool {
	return a.Version.Seq() == b.Version.Seq() && a.UnixNano == b.UnixNano
}

// hasExpired reports whether a log with a max age may have removed the message by now.
func hasExpired(m kv.KeyVersion, maxAge time.Duration, now int64) bool {
	age := time.Duration(now - m.UnixNano)
	return m.TTL > 0 && age >= m.TTL || maxAge > 0 && age >= maxAge
}

// OriginLoss returns kv.ErrLogReplaced or kv.ErrLogRewound if the state of an origin shows that it has lost a message
// which its mirror had copied before that state was read. It returns nil for a mirror that stands in for its origin.
// A time of 0 is unknown.
func OriginLoss(origin kv.LogInfo, copied kv.Sample) error {
	isOlderThanOrigin := copied.UnixNano != 0 && time.Unix(0, copied.UnixNano).Add(clockSlack).Before(origin.Began)
	switch {
	case origin.Mirror:
		return nil
	case isOlderThanOrigin:
		return kv.ErrLogReplaced
	case origin.Last < copied.Revision:
		return kv.ErrLogRewound
	}
	return nil
}
