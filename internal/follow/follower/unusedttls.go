package follower

import (
	"context"
	"errors"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file is about a bounded log that allows TTLs, although the store has never seen one. The fold takes the log for
// one without them, so that an ordinary restart leaves no doubt. But that can be wrong once:
//
//	revision 5   a = 1               evicted, and kept by a node that is stopped
//	revision 6   a = 2, with a TTL   the log's first, and expired
//	revision 7   b = 1
//
// The node takes revision 6 for an overwritten value, and would keep row a for ever. So it notes the gap, and package
// heal asks whether a peer has seen a TTL. If so, the node treats the gap like one in which a purge may have hidden a
// delete; see purgeseen.go.

// metaSeenTTL holds "1" once the store, or a peer that it has asked, has seen a message with a TTL.
const metaSeenTTL = "seen-ttl"

// RecallTTLs tells a log that a store has seen a TTL, if it has. That decides which cursors have expired.
func RecallTTLs(g store.Getter, log *bucket.SeenTTL) error {
	record, recordErr := store.Meta(g, metaSeenTTL)
	hasTTLs, err := store.HasAny(g, store.SpaceTTL)
	if len(record) > 0 || hasTTLs {
		log.Note()
	}
	return errors.Join(recordErr, err)
}

// HasSeenTTL reports whether the store, or a peer that it has asked, has seen a TTL.
func (f *Follower) HasSeenTTL() bool { return f.seenTTL.IsSeen() }

// NoteTTL records that a client writes with TTLs. The next reading of the log allows for that.
func (f *Follower) NoteTTL() { f.seenTTL.Note() }

// noteUncheckedGap records the gap that a watch has just passed, if it has assumed that there are no TTLs, and one
// could have ended in the gap. writtenAt and now are as for eviction.Gap.
func (f *Follower) noteUncheckedGap(ow *openWatch, writtenAt, now int64) {
	gap := eviction.Gap{WrittenAt: writtenAt, Floor: kv.Floor{Life: eviction.ShortestTTL}}
	assumesNoTTLs := f.seenTTL != nil && !ow.hadSeenTTL && f.followsBounded(ow.reading)
	if f.cfg.HasPeers && assumesNoTTLs && !ow.after.IsNone() && !gap.Young(now) {
		f.uncheckedTo.Store(max(f.uncheckedTo.Load(), ow.gaps.next-1))
	}
}

// UncheckedGap returns the last revision of the gaps about which no peer has been asked, or 0.
func (f *Follower) UncheckedGap() uint64 { return f.uncheckedTo.Load() }

// EndUncheckedGap ends a result of UncheckedGap. If a TTL has been seen by now, the fold doubts the gaps instead.
func (f *Follower) EndUncheckedGap(ctx context.Context, revision uint64) error {
	if f.HasSeenTTL() {
		if _, err := f.readLog(ctx); err != nil {
			return err
		}
		f.log.purgeSeen.raise(revision)
		f.post(input{machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: revision}})
		f.post(recordsChanged{})
	}
	f.uncheckedTo.CompareAndSwap(revision, 0)
	return nil
}
