package fleet

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps the lease of a strict node, which internal/kv/settle/settle.go explains. A wait asks only the nodes
// in the roster. Take a node that is cut off from NATS:
//
//	revision 40   a = 1   ◄ the node's cursor; its heartbeats stop, and its entry is removed from the roster
//	revision 41   a = 2   a wait for this write succeeds without the node
//
// Without a lease, the node could be ready and serve a = 1 after that wait has returned. That could happen while it is cut off,
// and also when it is back in the roster but still behind.
//
// So the node is ready only under a lease, which each stored heartbeat extends. Others leave its entry alone until the lease has
// ended (protectedFor). A new entry gives no lease until the node serves what the bucket holds, here revision 41 (catchUp).

// positionPoll is the pause between two looks at a node that has the head's revision, but no lease yet.
const positionPoll = 250 * time.Millisecond

// lease is a node's state between its heartbeats. The lease that runs is in FleetStatus.ReadyUntil.
type lease struct {
	// offered is the end of the lease that the present attempt's heartbeat can give. It is zero if none was stored.
	offered time.Time
	// unbroken is settle.Beat.Unbroken.
	unbroken bool
}

// lacksLease reports whether the node needs a heartbeat to be ready.
func (n *node) lacksLease() bool {
	return n.self.Strict && !settle.Leased(n.status.ReadyUntil, time.Now())
}

// limitLease makes the lease end by a time.
func (n *node) limitLease(end time.Time) {
	if settle.Leased(n.status.ReadyUntil, end) {
		n.status.ReadyUntil = end
		n.fold.ReportFleet(n.status)
	}
}

// extendLease takes the lease that a heartbeat offers. If the entry is new, the node must first catch up. It has until the
// next heartbeat for that, which is in pause.
func (n *node) extendLease(ctx context.Context, pause time.Duration) {
	if !n.self.Strict || n.lease.offered.IsZero() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(pause, beatTimeout))
	defer cancel()
	n.fold.ReportFleet(n.status) // the node has joined, even if it has to catch up
	if settle.GivesLease(settle.Beat{Unbroken: n.lease.unbroken}) || n.catchUp(ctx) {
		n.lease.unbroken, n.status.ReadyUntil, n.retry = true, n.lease.offered, time.Second
		n.fold.ReportFleet(n.status)
	}
}

// catchUp reports whether the node comes to serve what the bucket holds now, before ctx ends. The fold's own conditions say why not.
func (n *node) catchUp(ctx context.Context) bool {
	end, err := n.origin.confirmedEnd(ctx)
	for pause := time.Second; err != nil; pause *= 3 {
		_ = backoff.Sleep(ctx, pace.Jitter(pause))
		if ctx.Err() != nil {
			return false
		}
		end, err = n.origin.confirmedEnd(ctx)
	}
	head := headOf(end)
	for ; ctx.Err() == nil; _ = backoff.Sleep(ctx, positionPoll) {
		if n.fold.WaitApplied(ctx, kv.Revision(head.Revision)) != nil {
			continue
		}
		at, _, err := n.stored()
		s := n.fold.Status()
		again, _, errAgain := n.stored() // the commit that settled there may have missed updates
		at.Settled, at.Watching = s.Settled, s.WatchUp
		at.Unconfirmed = at.Unconfirmed || again.Unconfirmed || s.Unconfirmed > 0
		if cmp.Or(err, errAgain) == nil && settle.GivesLease(settle.Beat{Head: &head.Head, Node: at}) {
			return true
		}
		if settle.LostTail(head.Head, at) {
			_ = head.confirmTime(ctx, n.origin.data) // the next look tries again
		}
	}
	return false
}

// protectedFor returns how much longer the entry must stay, since its process may be ready. serverTime is zero if it is not known.
func (e entry) protectedFor(serverTime time.Time) time.Duration {
	if !e.Strict {
		return 0
	}
	return settle.Protected(e.Every, cmp.Or(serverTime, time.Now()).Sub(e.written))
}

// outlastLeases waits until the entries may be removed. They were read at a time of the server, and at one of this process.
func outlastLeases(ctx context.Context, entries []entry, serverTime, read time.Time) error {
	deadline, bounded := ctx.Deadline()
	for _, e := range entries {
		left := e.protectedFor(cmp.Or(serverTime, read)) - time.Since(read)
		if left <= 0 {
			continue
		}
		if bounded && time.Until(deadline) < left {
			return advised{
				fmt.Errorf("node %q uses fold.StrictReadiness, and may be ready for another %v",
					e.Name, left.Round(time.Second)),
				"try again after that time, or with a longer timeout",
			}
		}
		_ = backoff.Sleep(ctx, left)
	}
	return context.Cause(ctx)
}
