package eviction

import (
	"math"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file decides whether the start of a log was only overwritten. Take a bucket whose other rows were evicted:
//
//	revision 7   beat = 1    ◄ a cursor; overwritten
//	revision 8   beat = 2    overwritten
//	revision 9   beat = 3    the bucket's first revision
//
// The first revision is past the cursor, as it would be if revision 8 had been evicted. Two proofs show the difference.
// If revision 7 is young, revision 8 can't have aged out. And if the bucket can't have been full since, revision 8
// wasn't evicted by size. A log that has both limits needs both proofs.
//
// The proof for size can hold on one condition: that nobody has purged the log. See [UnlessPurged].

// Unlimited stands for a limit of a kv.Floor that the log does not have.
const Unlimited = math.MaxInt64

// ShortestTTL is the lowest TTL that the server accepts.
const ShortestTTL = time.Second

// Floor returns what the log retains at least. It is zero if the log evicts nothing, or promises nothing.
func (p Policy) Floor() kv.Floor {
	floor := kv.Floor{Life: Unlimited, Bytes: Unlimited, Messages: Unlimited}
	switch {
	case p.r.Floor != kv.Floor{}:
		return p.r.Floor
	case p.BySize(): // at a size that the adapter does not report
		return kv.Floor{}
	case p.ByTTL():
		floor.Life = ShortestTTL
	case p.AgeLimit() > 0:
		floor.Life = p.AgeLimit()
	default:
		return kv.Floor{}
	}

	if p.ByAge() {
		floor.Life = min(floor.Life, p.r.MaxAge)
	}
	return floor
}

// lowest returns what both floors promise.
func lowest(a, b kv.Floor) kv.Floor {
	if a == (kv.Floor{}) || b == (kv.Floor{}) {
		return kv.Floor{}
	}
	return kv.Floor{
		Life: min(a.Life, b.Life), Bytes: min(a.Bytes, b.Bytes), Messages: min(a.Messages, b.Messages),
		Largest: max(a.Largest, b.Largest),
	}
}

// Gap describes the revisions after a cursor, as far as a log no longer has them.
type Gap struct {
	// After is the cursor's revision.
	After uint64
	// WrittenAt is a server time before which nothing after it was written, in Unix nanoseconds, or 0 if unknown.
	WrittenAt int64
	// Floor is the lowest that the log has had since. Otherwise raising a limit would hide what it has evicted.
	Floor kv.Floor
}

// Verdict says whether a gap holds an eviction. A higher one is safer.
type Verdict uint8

const (
	// MayBeEvicted means that an eviction can't be ruled out, so the cursor has expired.
	MayBeEvicted Verdict = iota
	// UnlessPurged means that the keys which the log has now can't have filled it. But others may have, if they were
	// purged since. A busy key gives this verdict on an ordinary day, so a node goes on, and only reports it.
	UnlessPurged
	// NotEvicted means that the log has evicted nothing after the cursor.
	NotEvicted
)

// Judge returns the verdict on the gap. For a mirror, that holds only of what it has copied.
func (g Gap) Judge(log kv.LogInfo) Verdict {
	g.Floor = lowest(g.Floor, Of(log.Retention).Floor())
	now := unixNano(log.ServerTime)
	if !g.Young(now) {
		return MayBeEvicted
	}
	return g.judgeSize(log, g.MayBeCompacted(now))
}

// MayBeCompacted reports whether a delete marker in the gap can be old enough for a routine compaction by the server
// time now, which is 0 if unknown.
func (g Gap) MayBeCompacted(now int64) bool {
	return now == 0 || now-g.WrittenAt > protocol.ReopenGrace
}

// Young reports whether nothing in the gap can have expired by the server time now.
func (g Gap) Young(now int64) bool {
	life := g.Floor.Life.Nanoseconds()
	age := protocol.GapAge{AgeOnly: true, MaxAge: life, Noted: life, WrittenAt: g.WrittenAt, Now: now}
	return life == Unlimited || protocol.GapHoldsNoEviction(age)
}

// judgeSize returns the verdict of the size limits on a young gap.
//
// The oldest message is evicted first. So after such an eviction the log held only messages from after the cursor, and
// was less than one message short of full. Each of those is still there, or is missing. The log was therefore never
// full, if it would not be even with the largest message in the place of each missing one.
//
// With a history of 1, it held at most one message for each key. But only the keys that it still has can be counted,
// and a purge or a compaction removes keys without a trace.
func (g Gap) judgeSize(log kv.LogInfo, mayBeCompacted bool) Verdict {
	if !hasSizeLimit(g.Floor) {
		return NotEvicted
	}
	written := log.Last - min(g.After, log.Last)
	if log.Messages == 0 || log.Messages > written { // an overwrite leaves a message, and this log has no older one
		return MayBeEvicted
	}

	missing := written - log.Messages
	size := largest(g.Floor, log)
	if g.hasRoom(log, written, missing, size) {
		return NotEvicted
	}

	// The middle answer also assumes that no writer may send more than this client, unless the log shows otherwise.
	if size == log.Largest && log.LargestOwn > log.Bytes/log.Messages {
		size = log.LargestOwn
	}
	if countsKeys := !log.Retention.History && !mayBeCompacted; countsKeys {
		written = log.Messages
		missing = min(missing, log.Messages)
	}
	if g.hasRoom(log, written, missing, size) {
		return UnlessPurged
	}
	return MayBeEvicted
}

// hasRoom reports whether the log is not full with a number of messages, of which some are missing now.
func (g Gap) hasRoom(log kv.LogInfo, messages, missing, size uint64) bool {
	return messages < g.Floor.Messages && fits(log.Bytes, missing+1, size, g.Floor.Bytes)
}

// TooFewToFill reports whether the revisions after the cursor can't fill a log, whatever their size. That holds of a
// mirror's origin too, if the mirror is connected and has the origin's limits.
func (g Gap) TooFewToFill(log kv.LogInfo) bool {
	floor := lowest(g.Floor, Of(log.Retention).Floor())
	written := log.Last - min(g.After, log.Last) + log.Lag
	return written < floor.Messages && fits(0, written+1, largest(floor, log), floor.Bytes)
}

// largest returns the bound on the size of a message in a gap with that floor, or 0 if there is none.
func largest(floor kv.Floor, log kv.LogInfo) uint64 {
	if log.Largest == 0 {
		return 0
	}
	return max(log.Largest, floor.Largest)
}

func hasSizeLimit(f kv.Floor) bool { return f.Bytes != Unlimited || f.Messages != Unlimited }

// fits reports whether some bytes, and a number of messages of one size, are within a limit. A size of 0 is unknown.
func fits(bytes, messages, size, limit uint64) bool {
	if limit == Unlimited {
		return true
	}
	return size != 0 && bytes <= limit && messages <= (limit-bytes)/size
}
