package heal

import (
	"context"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
)

// This file narrows what a store may have missed to what the log can have evicted. A loss is first recorded up to the
// log's end. If it stayed so, the store would seem to lack rows that it has. Its peers could then not learn from it
// that such a row was deleted, and a new store would not wait for those rows.

// narrow uses a reading of the log from after the attempt has settled.
func (x *filler) narrow(ctx context.Context, a *follower.Attempt, log kv.LogInfo) error {
	bound := kept.AtFirstLoad(x.evictedUpTo(log))
	prefixes := x.lostInOrder(log)
	if missedTo := a.UpTo(prefixes); !firstIsMortal(log) && missedTo != 0 && missedTo >= log.First {
		if limited, isKnown := x.limitedUpTo(ctx, log, missedTo); isKnown {
			bound = bound.LimitedUnder(prefixes, limited, eviction.Of(log.Retention).ByTTL())
		}
	}
	return a.Narrow(ctx, bound)
}

// firstIsMortal reports whether a log can't have a message that never expires. A mirror spares those of its origin,
// even if it does not allow TTLs itself.
func firstIsMortal(log kv.LogInfo) bool { return !log.Mirror && !eviction.Of(log.Retention).ByTTL() }

// evictedUpTo returns a revision after which the log has evicted nothing.
func (x *filler) evictedUpTo(log kv.LogInfo) uint64 {
	if x.f.Policy(log.Retention).ListsAllRows() && !x.survey.showsEviction {
		return 0
	}
	return eviction.UpTo(log)
}

// lostInOrder is kept.LostInOrder for the node's tables and scope.
func (x *filler) lostInOrder(log kv.LogInfo) []string {
	if !eviction.LimitsKeepOrder(log) {
		return nil
	}
	return kept.Overlap(kept.LostInOrder(x.f.KeptTables(), eviction.Of(log.Retention).ByTTL()), x.scope)
}

// limitedUpTo returns a revision after which no max age or size limit has evicted a message of the log. It does not ask
// a mirror's origin unless the result can be lower than missedTo.
func (x *filler) limitedUpTo(ctx context.Context, log kv.LogInfo, missedTo uint64) (revision uint64, isKnown bool) {
	revision, isKnown = x.headOf(ctx, x.Log, log)
	if !isKnown || !eviction.MaySkip(log) {
		return revision, isKnown
	}
	mirror := capability.OfBucket(x.Log).Bulk
	if mirror == nil || !log.Connected || revision >= missedTo {
		return 0, false
	}

	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	origin, err := mirror.Origin(ctx)
	if err != nil {
		return 0, false
	}
	// Without access to the origin's API, the mirror stands in for it.
	theirs, err := origin.Info(ctx)
	if err != nil || theirs.Mirror || !eviction.LimitsKeepOrder(theirs) {
		return 0, false
	}
	skipped, isKnown := x.headOf(ctx, origin, theirs)
	return max(revision, skipped), isKnown
}

// headOf returns the revision before a mortal message near the start of a bucket. log is the bucket's state.
func (x *filler) headOf(ctx context.Context, bucket kv.Watcher, log kv.LogInfo) (revision uint64, isKnown bool) {
	if firstIsMortal(log) {
		return max(log.First, 1) - 1, true
	}

	seeker := capability.OfBucket(bucket).Seeker
	first, found := eviction.FirstMortal(ctx, seeker, log, log.First)
	if !found && log.Messages > log.Reserved { // the store may know a way past many rows that never expire
		if from, _ := kept.OldestMortal(ctx, x.f.Store(), log.First); from != 0 { // the fold reports a store that fails
			first, found = eviction.FirstMortal(ctx, seeker, log, from)
		}
	}
	return max(first, 1) - 1, found
}
