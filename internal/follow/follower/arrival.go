package follower

import (
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Upcoming describes the commit that Handler.BeginCommit is about to be called for.
type Upcoming struct {
	Cursor kv.Cursor
	// Log is the creation time of the cursor's log.
	Log int64
	// Reloads is true if the commit is part of a first load, a re-list or a repair, whose updates are not the log's history.
	Reloads bool
	// IsPage reports whether the updates come from a peer, and FillsNewStore whether that page is part of a first load.
	IsPage, FillsNewStore bool
	// HasTTLs is false if the store records no TTL.
	HasTTLs bool
	// OwesAudit is true if the store may have missed a change.
	OwesAudit bool
}

// reloads returns Upcoming.Reloads for the flush in progress. It runs on the loop.
func (f *Follower) reloads() bool {
	return f.m.Repairing() || f.m.TakingOver() || f.m.Committed().Revision() < f.loadTo ||
		slices.ContainsFunc(f.flush.batches, func(b *Batch) bool { return b.listed })
}

// pageInFlush returns the peer's page that the flush in progress commits, or nil.
func (f *Follower) pageInFlush() *pageChanges {
	if batches := f.flush.batches; len(batches) == 1 && batches[0].Injected() {
		return batches[0].injected.page
	}
	return nil
}

// arrivals works out Batch.Arrival from the deliveries of one watch.
type arrivals struct {
	at       protocol.Moment // of the last delivery
	head     uint64          // the log's last revision when the watch opened
	relist   bool
	caughtUp bool
}

func newArrivals(req kv.OpenRequest, info kv.LogInfo) arrivals {
	a := arrivals{at: protocol.Moment{Revision: req.After.Revision()}, head: info.Last, relist: req.After.IsNone()}
	a.caughtUp = a.at.Revision >= a.head
	if req.Stood.Revision == a.at.Revision {
		a.at.UnixNano = req.Stood.UnixNano
	}
	return a
}

// observe adds a delivery, whose updates are b.Updates[from:]. gap is true if the gapDetector found one in it.
func (a *arrivals) observe(b *Batch, from int, d *kv.Delivery, gap bool) {
	b.listed = b.listed || a.relist && a.at.Revision < a.head
	b.OpenedAt = a.head
	if a.relist {
		b.ListedTo = a.head
	}
	if from == 0 && a.caughtUp {
		b.Arrival = protocol.Arrival{CaughtUpBefore: true}
	}
	skipTo := func(revision uint64) {
		if gap && revision > a.at.Revision && !b.Arrival.Skip.Open {
			b.Arrival.Skip = protocol.Skip{Open: true, After: a.at}
		}
	}
	for i := from; i < len(b.Updates); i++ {
		if u := &b.Updates[i]; u.Version.Seq() > a.at.Revision {
			skipTo(u.Version.Seq() - 1)
			a.at = protocol.Moment{Revision: u.Version.Seq(), UnixNano: u.UnixNano}
		}
	}
	skipTo(d.Frontier)
	if a.at.Revision = max(a.at.Revision, d.Frontier); d.Stood.Revision == a.at.Revision {
		a.at.UnixNano = max(a.at.UnixNano, d.Stood.UnixNano)
	}
	a.caughtUp = d.Pending == 0 && a.at.Revision >= a.head
	b.Arrival.CaughtUp = a.caughtUp
}
