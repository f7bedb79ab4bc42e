package follower

import (
	"context"
	"sync"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file decides about a row that the log lacks after the fold has missed writes. Take a log with only TTLs:
//
//	revision 5   a = 1               ◄ the cursor of a node that is stopped
//	revision 6   a = 2, with a TTL   expired
//
// The node knows of no TTL for its row a. But nothing else removes a value from this log, so the row has ended, or was
// deleted. That is untrue of a row that a former max age or size limit has evicted. Such limits remove only from the
// head of a log, so the fold records where that was when it first saw the log without them.
//
// A limit can also come and go unseen. It would have removed all earlier messages too, so a row has surely ended if the
// log still has an earlier one. If the log's oldest rows are gone, the fold takes a single one for ended. It keeps
// several, as unconfirmed, since it may have their only copy.

// nextBoundedTo returns the record after a reading of the log.
func nextBoundedTo(was layout.BoundedTo, log kv.LogInfo) layout.BoundedTo {
	created := log.Created.UnixNano()
	switch {
	case !eviction.Of(log.Retention).OnlyByTTL():
		return layout.BoundedTo{}
	case was.Log == created:
		return was
	}
	return layout.BoundedTo{Log: created, Revision: max(log.First, 1) - 1}
}

// boundedToRecord returns the value of layout.MetaBoundedTo, as of the latest reading. It belongs to the loop.
func (f *Follower) boundedToRecord() string {
	bounded := *f.boundedTo.Load()
	if latest := f.log.latest.Load(); !latest.at.IsZero() && f.cfg.EndsWithTTL != nil {
		bounded = nextBoundedTo(bounded, latest.info)
		f.boundedTo.Store(new(bounded))
	}
	return bounded.Record()
}

// voidsBoundedTo reports whether a reading contradicts the record, which must then be committed.
func (f *Follower) voidsBoundedTo(log kv.LogInfo) bool {
	was := *f.boundedTo.Load()
	return f.cfg.EndsWithTTL != nil && was.Log != 0 && nextBoundedTo(was, log) != was
}

// hasEnded implements repair.Tables.HasEnded.
func (f *Follower) hasEnded(ctx context.Context, log kv.LogInfo) func(key string, revision uint64) bool {
	bounded := *f.boundedTo.Load()
	isKnown := bounded.Log != 0 && nextBoundedTo(bounded, log) == bounded
	if log.Reserved > 0 { // a fence record never expires, so First says nothing about a limit
		isKnown = isKnown && !f.fill.wasBounded.Load()
	}
	first := sync.OnceValue(func() uint64 { return f.firstMortal(ctx, log) })
	mayEnd := func(key string, revision uint64) bool {
		return isKnown && revision > bounded.Revision && f.cfg.EndsWithTTL(key)
	}

	isAlone := sync.OnceValue(func() bool {
		gone := 0
		err := store.EachRow(ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
			if r.Version.Seq() >= first() || !mayEnd(key, r.Version.Seq()) {
				return true, nil
			}
			ttl, err := store.TTLOf(f.cfg.Store, key, r.Version.Seq())
			if ttl <= 0 {
				gone++
			}
			return gone < 2, err
		})
		return err == nil && gone < 2
	})
	return func(key string, revision uint64) bool {
		return mayEnd(key, revision) && (revision >= first() || isAlone())
	}
}

// firstMortal returns the log's first revision that is not of a reserved key, or a later one if it can't tell.
func (f *Follower) firstMortal(ctx context.Context, log kv.LogInfo) uint64 {
	const maxReads = 16
	if log.Reserved == 0 {
		return log.First
	}
	from := log.First
	for i := 0; i < maxReads && f.logHas.Seeker != nil; i++ {
		e, err := f.logHas.Seeker.EntryFrom(ctx, from)
		if err != nil {
			break
		}
		if !kv.Reserved(e.Key) && e.TTL >= 0 {
			return e.Version.Seq()
		}
		from = e.Version.Seq() + 1
		if e.Key == kv.FenceKey(0) { // one batch has written all keys of the record
			from += protocol.FenceKeys - 1
		}
	}
	return log.Last + 1
}
