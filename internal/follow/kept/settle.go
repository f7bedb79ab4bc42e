package kept

import "github.com/typedfold/fold/runtime/protocol"

// This file decides what a page does to one key. A page is a small artifact, but its node may have missed updates too:
//
//	revision 5   a = 1
//	revision 6   b = 1
//	revision 7   delete a    evicted; this store has missed it
//	revision 8   delete b    evicted; the peer has missed it
//
// The peer has received revision 5 and has no row a, so it has applied a delete, and this store removes the row. In the
// same way this store knows that b was deleted, so it does not take the peer's row.
//
// What a store may have missed begins at its settled revision, which can be minutes behind its cursor. If it has no row
// for a value in between, it has applied a delete, or has skipped the value because that was outdated already. So it
// does not take such a row from a peer that doubts it.

// Seen is what is known about one key. The store must have applied all that the peer had.
type Seen struct {
	Own, Peer protocol.KeyState
	// PeerUnconfirmed is true if the peer may have missed a change of its row.
	PeerUnconfirmed bool
	// MissedPeers is true if the store may have missed the revision of the peer's row, and PeerMissedOwn if the peer
	// may have missed that of the store's row.
	MissedPeers, PeerMissedOwn bool
	// PassedPeers is true if the store's cursor had passed the revision of the peer's row before the loss.
	PassedPeers bool
	// ListsAll is true if the page would have any row of the peer.
	ListsAll bool
	// DeletedAt is the revision of the key's last delete that the store or the peer has recorded, or 0.
	DeletedAt uint64
	// OwnAccounted is the result of Accounted for the store's row.
	OwnAccounted bool
}

func (s Seen) isDeleted(row protocol.KeyState) bool { return row.Present && row.Revision < s.DeletedAt }

// Declines reports whether the store goes without a row that it may have missed, since the row is outdated. Its
// revision must still count as missed. Otherwise the peer would take the row for deleted, which it may not be.
func (s Seen) Declines() bool {
	isWanted := !s.Own.Present && s.Peer.Present && s.MissedPeers && !s.isDeleted(s.Peer)
	return isWanted && s.PassedPeers && s.PeerUnconfirmed
}

// Verdict is what a page does to a key.
type Verdict uint8

const (
	// Leave means that the peer knows no better. The store's row stays as doubtful as it is.
	Leave Verdict = iota
	// Confirm means that the store's row is right.
	Confirm
	// Take means that the peer's row replaces it, unless MayTake forbids that. It is as doubtful as on the peer.
	Take
	// Remove means that the row was deleted.
	Remove
)

// Settle returns the verdict on a key.
func Settle(s Seen) Verdict {
	peerHasRow := s.Peer.Present && !s.isDeleted(s.Peer)
	switch {
	case !s.Own.Present && peerHasRow && s.MissedPeers && !s.Declines():
		return Take
	case !s.Own.Present:
		return Leave
	case !peerHasRow && s.isDeleted(s.Own), !s.Peer.Present && s.ListsAll && !s.PeerMissedOwn:
		return Remove
	case s.Peer.Revision > s.Own.Revision:
		return Take
	case s.OwnAccounted && s.ListsAll:
		return Confirm
	case !s.Peer.Present, s.PeerUnconfirmed, s.Peer.Revision < s.Own.Revision && s.PeerMissedOwn:
		return Leave
	}
	return Confirm
}

// MayTake reports whether a key without a row may get a peer's row of a revision. The peer had settled asOf. The store
// remembers the deletes after deletesSince, and deletedAt is the key's latest among them, or 0. If it has forgotten
// some that the peer had not applied, the page must be asked for again.
func MayTake(revision, asOf, deletesSince, deletedAt uint64) (may, askAgain bool) {
	if deletesSince > asOf {
		return false, true
	}
	return deletedAt <= revision, false
}
