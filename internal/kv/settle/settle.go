// Package settle decides up to which revision the reads of a fold are complete, and up to which they must be for Sync. Its
// decisions are pure functions, which the models call too. [Watch] applies them to a fold, and [Serves] to a wait for the fleet.
//
// A bucket keeps only the last message of a key. So a watch skips a write that is overwritten before its delivery, and the
// cursor passes that write while the newer value is still on its way. A revision is settled when the rows show every write up
// to it, or a later value of its key.
package settle

import (
	"time"

	"github.com/typedfold/fold/runtime/protocol"
)

// Shows reports whether the updates up to the watch's frontier may be committed. mayHide means that the skipped revisions may
// have held a whole atomic batch. Of the writes that overwrote its rows, the first would show a part of that batch.
func Shows(w protocol.Whole, mayHide bool) bool { return w.Visible() && !(w.Gap && mayHide) }

// ShouldAsk reports whether it is of use to read the log's head. needsProof means that updates are held, or that somebody waits
// for a revision that is not settled. Until the watch has reached the head that it knows, its deliveries may bring the proof.
func ShouldAsk(w protocol.Whole, needsProof bool) bool { return needsProof && w.Frontier >= w.Goal }

// Revision returns the settled revision once the updates up to the watch's frontier are committed. before is the earlier one.
func Revision(before uint64, w protocol.Whole) uint64 {
	if w.Gap || !w.Visible() {
		return before
	}
	return max(before, w.Frontier)
}

// Mirror is the position of a watch of a mirror. A mirror skips overwritten messages too, so the newer value of a key may not
// have reached it yet.
type Mirror struct {
	// Own is the result of Revision, which takes the mirror for the bucket.
	Own uint64
	// Copied is a head that the mirror had without any lag.
	Copied uint64
	// Skipped is the highest revision that the fold may have skipped.
	Skipped uint64
}

// OfMirror returns the settled revision of a fold that follows a mirror. before is the earlier one.
func OfMirror(before uint64, m Mirror) uint64 {
	switch {
	case m.Own < m.Copied:
		return before
	case m.Skipped <= m.Copied:
		return max(before, m.Own)
	}
	return max(before, m.Copied)
}

// Write is an acknowledged write of one key, beside what a fold has committed.
type Write struct {
	Revision uint64
	// Removes is true for a delete or a purge.
	Removes bool
	// Stored is the revision of the key's value in the store, or 0 if it has none.
	Stored uint64
	// Cursor and Settled were read before Stored.
	Cursor, Settled uint64
}

// IsRead reports whether the store shows the write, or a later value of its key. Usually the key itself proves that. Only an
// absent row needs the settled revision: the write was skipped, and then either deleted or replaced by one that is on its way.
func IsRead(w Write) bool {
	switch {
	case w.Cursor < w.Revision:
		return false
	case w.Stored == 0:
		return w.Removes || w.Settled >= w.Revision
	}
	return w.Stored >= w.Revision
}

// IsLost reports whether the store will never show the write. The bucket removed it before its delivery, and left no later
// message of its key.
func IsLost(w Write) bool { return w.Settled >= w.Revision && !IsRead(w) }

// Answer is what the leader of a replicated log says about it. Times are by that server's clock, in Unix nanoseconds.
type Answer struct {
	// Leader names the server, or is "" if there is none.
	Leader string
	// At is when it answered, and LastAt when it received the log's last message.
	At, LastAt int64
}

// SharesProof reports whether the head in the second answer covers every write that was acknowledged before the first was asked
// for. A leader that was replaced still answers, and may still store messages that it received earlier. But it stores none that
// it receives afterwards. So anybody's message proves as much as a marker of the caller's own.
func SharesProof(first, second Answer) bool {
	return first.Leader != "" && second.Leader == first.Leader && first.At != 0 && second.LastAt > first.At
}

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

const (
	// missedBeats is the least silence after which an entry expires, in intervals of its heartbeats.
	missedBeats = 4
	// After an outage, a node has its ForgetAfter to come back, up to maxComeback. It has at least comebackBeats intervals.
	maxComeback, comebackBeats = time.Minute, 2
)

// Silence is what one node knows about the roster entry of another.
type Silence struct {
	// ForgetAfter is the entry's own limit, or 0. Every is the interval of its heartbeats.
	ForgetAfter, Every time.Duration
	// Second is true for the entry of a process whose name is listed for another process.
	Second bool
	// Age is the time since the last heartbeat, by the server's clock.
	Age time.Duration
	// Reachable is how long the judging node has reached the roster without a break. After an outage all entries are old.
	Reachable time.Duration
	// Answers is true if the entry's process has answered a ping.
	Answers bool
}

// EntryExpired reports whether an entry may be removed from the roster, so that waits no longer include its node.
func EntryExpired(s Silence) bool {
	if s.Answers || s.ForgetAfter <= 0 && !s.Second {
		return false
	}
	silent := s.Age >= s.ForgetAfter && s.Age/missedBeats >= s.Every
	couldWrite := s.Reachable >= min(s.ForgetAfter, maxComeback) && s.Reachable/comebackBeats >= s.Every
	return silent && couldWrite
}
