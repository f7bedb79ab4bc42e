package heal

import (
	"context"
	"errors"
	"maps"
	"slices"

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
	prefixes := x.prefixesOf(x.lostInOrder(log))
	if missedTo := a.UpTo(prefixes); !firstIsMortal(log) && missedTo != 0 && missedTo >= log.First {
		if limited, isKnown := x.limitedUpTo(ctx, log, missedTo); isKnown {
			bound = bound.Under(prefixes, kept.AtFirstLoad(limited).Gaps)
		}
	}

	if a.InferredTo != 0 && x.f.Status().Unconfirmed == 0 {
		oldest, err := x.readOldest(ctx, x.witnesses(log))
		if err != nil {
			return err
		}
		bound = oldest.Narrow(bound, a.InferredTo)
	}
	return a.Narrow(ctx, bound)
}

// firstIsMortal reports whether a log can't have a message that never expires. A mirror spares those of its origin,
// even if it does not allow TTLs itself.
func firstIsMortal(log kv.LogInfo) bool { return !log.Mirror && !eviction.Of(log.Retention).ByTTL() }

// witnesses returns the rows that show what a store of an earlier release has not missed.
func (x *filler) witnesses(log kv.LogInfo) kept.Witnesses {
	if eviction.MaySkip(log) {
		return kept.Witnesses{}
	}
	w := kept.Witnesses{Tables: x.lostInOrder(log), UpTo: log.Last}
	if hidesTTLs := log.Mirror && !eviction.Of(log.Retention).ByTTL(); hidesTTLs {
		w.UpTo = max(log.First, 1) - 1
	}
	return w
}

// evictedUpTo returns a revision after which the log has evicted nothing.
func (x *filler) evictedUpTo(log kv.LogInfo) uint64 {
	if x.f.Policy(log.Retention).ListsAllRows() && !x.survey.showsEviction {
		return 0
	}
	return eviction.UpTo(log)
}

// lostInOrder is kept.LostInOrder for the node's tables.
func (x *filler) lostInOrder(log kv.LogInfo) []kept.Table {
	if !eviction.LimitsKeepOrder(log) {
		return nil
	}
	return kept.LostInOrder(x.f.KeptTables(), eviction.Of(log.Retention).ByTTL())
}

func (x *filler) prefixesOf(tables []kept.Table) (prefixes []string) {
	for _, t := range tables {
		prefixes = append(prefixes, t.Prefix)
	}
	return kept.Overlap(prefixes, x.scope)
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
		mayBeListed := kept.Witnesses{Tables: x.f.KeptTables(), After: max(log.First, 1) - 1, UpTo: log.Last}
		oldest, _ := x.readOldest(ctx, mayBeListed) // the fold reports a store that fails
		if len(oldest) > 0 {
			first, found = eviction.FirstMortal(ctx, seeker, log, slices.Min(slices.Collect(maps.Values(oldest))))
		}
	}
	return max(first, 1) - 1, found
}

func (x *filler) readOldest(ctx context.Context, w kept.Witnesses) (kept.Oldest, error) {
	snap, err := x.f.Store().Snapshot()
	if err != nil {
		return nil, err
	}
	oldest, err := w.Read(ctx, snap)
	return oldest, errors.Join(err, snap.Close())
}
