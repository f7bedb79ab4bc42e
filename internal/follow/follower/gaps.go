package follower

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file finds signs that a watch has missed something, and turns them into reasons for an audit. Take a bucket that allows
// purges, and that also has older rows:
//
//	revision 7   a = 1       ◄ the cursor of a stopped node
//	revision 8   delete a    an operator then removes this marker, as nats kv compact does
//	revision 9   b = 1
//
// The node starts again and receives only 9. The bucket has no message of key a left, so no update will tell the node of the
// delete. Without this code it would go on serving the row, with no record that a row may be wrong.
//
// So the step from 7 to 9 gives the reason kv.AuditMarkers. That is committed with the cursor, so a crash does not lose it. The
// audit finds that the bucket does not list the key, and removes the row.

// gapDetector finds revisions that a watch skipped: each may have been a delete marker that is gone. A filtered watch
// skips all other keys, so there only lag counts: a watch that keeps up gets each message while it is the log's last.
//
// Busy keys and the markers of Sync are overwritten before even a watch that keeps up gets them. Such gaps are no reason for an
// audit. If one was a purge after all, the poller finds it like the purge of a row that was applied.
type gapDetector struct {
	filtered bool
	floor    uint64 // gaps up to here are normal in a re-list
	next     uint64 // the revision expected next
	behind   bool   // a filtered watch resumed behind the head and has delivered nothing yet
	lastNano int64  // the time of the last message before a gap, as far as it is known
	skipped  uint64 // no later revision was skipped
	markers  func() protocol.MarkerRules
}

func newGapDetector(req kv.OpenRequest, info kv.LogInfo, markers func() protocol.MarkerRules) gapDetector {
	g := gapDetector{filtered: !req.Scope.IsAll(), next: req.After.Revision() + 1, markers: markers}
	if req.After.IsNone() {
		g.floor, g.next, g.skipped = info.Last, info.Last+1, info.Last
		return g
	}
	g.behind = g.filtered && req.After.Revision() < info.Last
	for _, s := range req.Known.Samples {
		if s.Revision <= req.After.Revision() {
			g.lastNano = max(g.lastNano, s.UnixNano)
		}
	}
	return g
}

// observe returns the reasons for an audit that a delivery and its updates give.
func (g *gapDetector) observe(updates []kv.Update, d *kv.Delivery) kv.AuditReason {
	missing, agedOut, overwritten := false, false, d.KeptUp
	reasons := kv.AuditReason(0)
	since := g.lastNano
	for i := range updates {
		u := &updates[i]
		rev, known := u.Version.Uint64()
		if known && rev <= g.floor {
			if u.Op == kv.OpAgedOut { // a value that this re-list does not have
				reasons |= kv.AuditListing
			}
			continue
		}
		missing = missing || !known || !g.filtered && rev != g.next
		agedOut = agedOut || u.Op == kv.OpAgedOut
		if known {
			g.next, g.lastNano = rev+1, u.UnixNano
		}
	}
	if d.Frontier >= g.next {
		missing, overwritten = missing || !g.filtered, false
		g.next = d.Frontier + 1
	}
	if g.filtered && d.Frontier > g.floor {
		missing = missing || g.behind || d.Behind || d.Pending > 0
		g.behind = false
	}
	if !missing {
		return reasons
	}
	g.skipped = g.next - 1
	if overwritten && !g.filtered && !agedOut {
		return reasons
	}
	gap := protocol.Gap{Missing: true, Markers: protocol.MarkersCanVanish(g.markers(), sinceNano(since)), AgedOut: agedOut}
	if protocol.GapNeedsAudit(gap) {
		reasons |= kv.AuditMarkers
	}
	return reasons
}

// sinceNano returns the age of a server timestamp by the local clock, or 0 if t is unknown.
func sinceNano(t int64) int64 {
	if t == 0 {
		return 0
	}
	return max(time.Now().UnixNano()-t, 1)
}

// OpenedInput returns the machine's input for a newly opened watch. If a repair listed the bucket before this re-list,
// listed is the revision at which that listing began, and otherwise 0. A delete marker written since may already be gone,
// so that range counts as a gap.
func OpenedInput(info kv.LogInfo, after kv.Cursor, listed uint64) machine.Opened {
	o := machine.Opened{Head: info.Last, Evicted: eviction.Of(info.Retention).HasEvicted()}
	switch {
	case after.IsNone():
		o.Backlog = info.Subjects
		if !listingComplete(info) || eviction.Of(info.Retention).Evicts() {
			// Recorded now: after a lost watch or a crash, a value that was evicted before its delivery leaves no trace.
			o.AuditReasons = kv.AuditListing
		}
		gap := protocol.Gap{Missing: listed != 0 && info.Last > listed, Markers: protocol.MarkersCanVanish(info.Markers, 0)}
		if protocol.GapNeedsAudit(gap) {
			o.AuditReasons |= kv.AuditMarkers
		}
	default:
		o.Backlog = info.Last - min(info.Last, after.Revision())
		if info.Identity != protocol.LogSame {
			o.AuditReasons = kv.AuditIdentity
		}
	}
	return o
}

// listingAudit returns the reason to audit a re-list that may lack evicted values, or 0.
func listingAudit(info kv.LogInfo) kv.AuditReason {
	if !listingComplete(info) {
		return kv.AuditListing
	}
	return 0
}

// listingComplete reports whether the log has not evicted any current value so far.
func listingComplete(info kv.LogInfo) bool {
	return eviction.Of(info.Retention).ListsAllRows()
}

// orderFilter drops updates that are not newer than everything received before. A watcher must not deliver them, and
// applying one could overwrite a newer value.
type orderFilter struct {
	after  uint64 // the revision that the watch resumed after
	newest uint64
	recent [1024]uint64 // a ring of the latest revisions, to recognize duplicates
	next   int
}

// apply filters b.Updates[from:]. It returns a dropped revision that may never have been applied, or 0. That includes a
// duplicate too old for the ring.
func (o *orderFilter) apply(b *Batch, from int) (late uint64) {
	b.filter(from, func(u *kv.Update) bool {
		rev, known := u.Version.Uint64()
		switch {
		case !known:
			return true
		case rev > max(o.after, o.newest):
			o.newest, o.recent[o.next] = rev, rev
			o.next = (o.next + 1) % len(o.recent)
			return true
		case late == 0 && rev > o.after && !slices.Contains(o.recent[:], rev):
			late = rev
		}
		return false
	})
	return late
}
