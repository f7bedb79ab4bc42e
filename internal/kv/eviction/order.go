package eviction

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file finds out how far a log's max age and size limits have evicted. They remove the oldest message first,
// except that a max age passes over one with the TTL "never". Any other message is mortal. While the log has a mortal
// message, its limits have evicted no later one, however they were changed meanwhile.

// LimitsKeepOrder reports whether the log has limits, and they are known to evict its oldest messages first. For a
// mirror, that holds only of what it has copied.
func LimitsKeepOrder(log kv.LogInfo) bool {
	p := Of(log.Retention)
	return p.Bounded() && p.Floor() != kv.Floor{}
}

// MaySkip reports whether the log is a mirror that may lack what its origin has evicted, and still have older messages.
func MaySkip(log kv.LogInfo) bool { return log.Mirror && Of(log.Retention).BySize() }

// Seeker reads a log by revision.
type Seeker interface {
	// EntryFrom returns the first message at or after a revision.
	EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error)
}

// FirstMortal returns the revision of the log's first mortal message. It returns false if there is none, or if a few
// reads don't find it. info is a recent reading of the log.
func FirstMortal(ctx context.Context, log Seeker, info kv.LogInfo) (revision uint64, found bool) {
	const maxReads = 16
	from := info.First
	for i := 0; i < maxReads && log != nil; i++ {
		e, err := log.EntryFrom(ctx, from)
		if err != nil {
			break
		}
		// A mirror that does not allow TTLs shows none, but still spares the immortal messages of its origin.
		isOverdue := Of(info.Retention).ByAge() && unixNano(info.ServerTime)-e.UnixNano > int64(info.Retention.MaxAge)
		if !kv.Reserved(e.Key) && e.TTL >= 0 && !isOverdue {
			return e.Version.Seq(), true
		}
		from = e.Version.Seq() + 1
		if e.Key == kv.FenceKey(0) { // one batch has written all keys of the record
			from += protocol.FenceKeys - 1
		}
	}
	return 0, false
}
