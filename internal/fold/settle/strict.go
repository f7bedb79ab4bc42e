package settle

import "time"

// A wait asks only the nodes in the roster. So a strict node is ready only under a lease: a time in which nobody removes its
// entry. Waits may have passed before the entry was there, so a new entry gives no lease until the node has caught up.

// Lease returns how long a strict node may be ready after it has sent a heartbeat that was stored. every is the interval in
// that heartbeat. The lease outlasts one failed heartbeat, and ends before [EntryExpired] accepts the entry.
func Lease(every time.Duration) time.Duration { return (missedBeats - 1) * every }

// Protected returns how much longer a strict node's entry must stay, which is not positive if it may be removed or replaced.
// age is the entry's, by the server's clock. A tenth is added for clocks that run at different rates.
func Protected(every, age time.Duration) time.Duration {
	return Lease(every) + Lease(every)/10 - age
}

// Leased reports whether a lease still runs. It asks both clocks of the times, since the monotonic one may stand still while
// the machine is suspended.
func Leased(until, now time.Time) bool {
	return now.Before(until) && now.Round(0).Before(until.Round(0))
}

// Beat is what a strict node knows after a heartbeat that was stored.
type Beat struct {
	// Unbroken is true if an earlier heartbeat gave a lease, and each one since has replaced the one before.
	Unbroken bool
	// Head was read after the heartbeat was stored, or is nil. Node is the node's position.
	Head *Head
	Node Node
}

// GivesLease decides whether a heartbeat lets a strict node be ready. A rejected value is no obstacle, since one bad write
// would then keep every node from starting.
func GivesLease(b Beat) bool {
	return b.Unbroken || b.Head != nil && Reached(*b.Head, b.Node) && !b.Node.Unconfirmed
}
