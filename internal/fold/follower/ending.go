package follower

import (
	"github.com/typedfold/fold/internal/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
)

// This file decides about a row that the log lacks after the fold has missed writes. Take a log with only TTLs:
//
//	revision 5   a = 1               ◄ the cursor of a node that is stopped
//	revision 6   a = 2, with a TTL   expired
//
// The node knows of no TTL for its row a. But nothing else removes a value from this log, so the row has ended, or was
// deleted. That is untrue of a row that a former max age or size limit has evicted. Such limits remove only from the
// head of a log, so the fold records where that was when it first saw the log without them.

// nextBoundedTo returns the record after a reading of the log. isNew is true for a store without a cursor.
func nextBoundedTo(was layout.BoundedTo, log kv.LogInfo, isNew bool) layout.BoundedTo {
	created := log.Created.UnixNano()
	switch {
	case !eviction.Of(log.Retention).OnlyByTTL():
		return layout.BoundedTo{}
	case was.Log == created:
		return was
	case log.Reserved > 0 && !isNew: // a fence record never expires, and keeps First from advancing
		return layout.BoundedTo{Log: created, Revision: log.Last}
	}
	return layout.BoundedTo{Log: created, Revision: max(log.First, 1) - 1}
}

// boundedToRecord returns the value of layout.MetaBoundedTo, as of the latest reading. It belongs to the loop.
func (f *Follower) boundedToRecord() string {
	bounded := *f.boundedTo.Load()
	if latest := f.log.latest.Load(); !latest.at.IsZero() && f.cfg.EndsWithTTL != nil {
		bounded = nextBoundedTo(bounded, latest.info, !f.resumed)
		f.boundedTo.Store(new(bounded))
	}
	return bounded.Record()
}

// hasEnded implements repair.Tables.HasEnded.
func (f *Follower) hasEnded(key string, revision uint64) bool {
	bounded := f.boundedTo.Load()
	isKnown := bounded.Log != 0 && bounded.Log == f.log.getIdentity().CreatedUnixNano
	return isKnown && revision > bounded.Revision && f.cfg.EndsWithTTL(key)
}
