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
	prefixes := x.keptPrefixes()
	if missedTo := a.UpTo(prefixes); isOrderlyMirror(log) && missedTo >= max(log.First, 1) {
		if limited, isKnown := x.limitedUpTo(ctx, log, missedTo); isKnown {
			bound = bound.EvictedUnder(prefixes, limited)
		}
	}
	return a.Narrow(ctx, bound)
}

// isOrderlyMirror reports whether a log is a mirror that evicts only its oldest messages.
//
// With TTLs, peers may keep rows that have expired or were purged at any revision, and they ask after an ordinary
// restart. They would delete those rows if the store said that it had received them.
func isOrderlyMirror(log kv.LogInfo) bool {
	return log.Mirror && eviction.LimitsKeepOrder(log) && !eviction.Of(log.Retention).ByTTL()
}

// evictedUpTo returns a revision after which the log has evicted nothing.
func (x *filler) evictedUpTo(log kv.LogInfo) uint64 {
	if x.f.Policy(log.Retention).ListsAllRows() && !x.survey.showsEviction {
		return 0
	}
	return eviction.UpTo(log)
}

// keptPrefixes returns the prefixes of the node's kept rows.
func (x *filler) keptPrefixes() []string {
	var prefixes []string
	for _, t := range x.f.KeptTables() {
		prefixes = append(prefixes, t.Prefix)
	}
	return kept.Overlap(prefixes, x.scope)
}

// limitedUpTo returns a revision after which no max age or size limit has evicted a message of a mirror. It does not
// ask the origin unless the result can be lower than missedTo.
func (x *filler) limitedUpTo(ctx context.Context, log kv.LogInfo, missedTo uint64) (revision uint64, isKnown bool) {
	revision, isKnown = headOf(ctx, x.Log, log)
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
	skipped, isKnown := headOf(ctx, origin, theirs)
	return max(revision, skipped), isKnown
}

// headOf returns the revision before the first mortal message of a bucket. log is the bucket's state.
func headOf(ctx context.Context, bucket kv.Watcher, log kv.LogInfo) (revision uint64, isKnown bool) {
	// A mirror spares the immortal messages of its origin, even if it does not allow TTLs itself.
	if allAreMortal := !log.Mirror && !eviction.Of(log.Retention).ByTTL(); allAreMortal {
		return max(log.First, 1) - 1, true
	}
	first, found := eviction.FirstMortal(ctx, capability.OfBucket(bucket).Seeker, log)
	return max(first, 1) - 1, found
}
