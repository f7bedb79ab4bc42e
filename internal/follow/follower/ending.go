package follower

import (
	"math"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
)

// This file is about a log whose only limit is TTLs. A TTL is a scheduled delete:
//
//	revision 5   a = 1               ◄ the cursor of a node that is stopped
//	revision 6   a = 2, with a TTL   expired
//
// The node knows of no TTL for its row a, and can't tell whether the row has expired or was deleted. It need not, since
// the row is gone either way. So its tables keep nothing that the log lacks, and an audit ends every doubt, as on a log
// without TTLs.
//
// There are two exceptions. A table with ON_AGE_OUT_KEEP keeps its expired rows. And a store that has seen a max age or
// a size limit evict goes on keeping its rows after the limit is removed. Older stores have not recorded such a limit.
// But a limit removes only from the head of a log, so each store records where that was when it first saw the log
// without one.

// boundedToAtStart returns a store's record. An older store has none, and needs no bound if its log never evicted.
func boundedToAtStart(record string, facts layout.Facts) layout.BoundedTo {
	mayHaveEvicted := facts.Cursor.SeenEvicting || facts.Log.AgeLimit != 0 || facts.Log.Floor != kv.Floor{}
	if record == "" && !mayHaveEvicted {
		return layout.BoundedTo{Log: facts.Log.CreatedUnixNano}
	}
	return layout.ParseBoundedTo(record)
}

// nextBoundedTo returns the record after a reading of the log.
func nextBoundedTo(was layout.BoundedTo, log kv.LogInfo) layout.BoundedTo {
	created := log.Created.UnixNano()
	switch {
	case eviction.Of(log.Retention).Bounded(), log.Retention.Unknown:
		return layout.BoundedTo{}
	case was.Log == created:
		return was
	}
	return layout.BoundedTo{Log: created, Revision: max(log.First, 1) - 1}
}

// boundedToRecord returns the value of layout.MetaBoundedTo, as of the latest reading. It belongs to the loop.
func (f *Follower) boundedToRecord() string {
	bounded := *f.boundedTo.Load()
	if latest := f.log.latest.Load(); !latest.at.IsZero() && f.cfg.Tables.OnlyTTLs != nil {
		bounded = nextBoundedTo(bounded, latest.info)
		f.boundedTo.Store(new(bounded))
	}
	return bounded.Record()
}

// changesExpiredRecords reports whether a reading contradicts one of this file's records, which must then be committed.
func (f *Follower) changesExpiredRecords(log kv.LogInfo) bool {
	if f.cfg.Tables.OnlyTTLs == nil {
		return false
	}
	was := *f.boundedTo.Load()
	return (was.Log != 0 && nextBoundedTo(was, log) != was) || f.expiredAt(log) != *f.expired.Load()
}

// onlyTTLs implements repair.Tables.OnlyTTLs.
func (f *Follower) onlyTTLs(log kv.LogInfo) (after uint64, ever bool) {
	if !eviction.Of(log.Retention).OnlyByTTL() {
		return math.MaxUint64, false
	}
	after = nextBoundedTo(*f.boundedTo.Load(), log).Revision
	wasBounded := f.fill.wasBounded.Load() || eviction.EvictedUnderRemovedLimit(f.log.getIdentity(), log.Retention)
	switch {
	case !wasBounded:
		return after, true
	case log.Reserved > 0: // a fence record never expires, so First says nothing about a limit
		return math.MaxUint64, false
	}
	return max(after, max(log.First, 1)-1), false // the limit may have come back unseen
}

// expiredAt returns layout.Facts.Expired for a reading of the log.
func (f *Follower) expiredAt(log kv.LogInfo) layout.Expired {
	if f.cfg.Tables.OnlyTTLs == nil {
		return layout.NotOnlyTTLs
	}
	if _, ever := f.onlyTTLs(log); !ever {
		return layout.NotOnlyTTLs
	}
	return f.expiredByTables()
}

// expiredByTables returns layout.Facts.Expired for a log that has only TTLs.
func (f *Follower) expiredByTables() layout.Expired {
	if f.cfg.Tables.Outlives != nil {
		return layout.ExpiredKept
	}
	return layout.ExpiredGone
}

// latestExpired is expiredAt for the latest reading. Without one, it goes by the store's record.
func (f *Follower) latestExpired() layout.Expired {
	if latest := f.log.latest.Load(); !latest.at.IsZero() {
		return f.expiredAt(latest.info)
	}
	return *f.expired.Load()
}

// expiredRecord returns the value of layout.MetaExpired. It belongs to the loop.
func (f *Follower) expiredRecord() string {
	expired := f.latestExpired()
	f.expired.Store(&expired)
	return string(expired)
}

// keepsNothing reports whether the log has only TTLs, and no table outlives them.
func (f *Follower) keepsNothing() bool { return f.latestExpired() == layout.ExpiredGone }

// sweepSlack allows for the clocks of a log's servers, and for a TTL that ends during a listing.
const sweepSlack = 2 * time.Second

// isLeftToSweep implements repair.Tables.IsLeftToSweep.
func (f *Follower) isLeftToSweep(key string, now time.Time) bool {
	if f.cfg.EndsWithTTL == nil || !f.cfg.EndsWithTTL(key) {
		return false
	}
	life, _, _ := layout.ReadLifetime(f.cfg.Store, key) // the commits report a failing store
	return life.Deadline != 0 && life.Deadline <= now.Add(sweepSlack).UnixNano()
}
