package ahead

import "github.com/typedfold/fold/internal/store/layout"

// Verdict says whether a peer has a later change of a key than a store.
type Verdict uint8

const (
	// NotLater means that the store has the peer's last change, or a later one.
	NotLater Verdict = iota
	// Unsure means that one side has a row, and that the other has either deleted it or never received it.
	Unsure
	// Later means that the peer has a write or a delete that the store may never have received.
	Later
)

// Key is what a store and a peer have for a key that the bucket has evicted.
type Key struct {
	// Ours and Theirs are the revisions of the store's row and of the peer's, or 0 for no row.
	Ours, Theirs uint64
	// Cursor is the store's. A peer keeps the rows that it has received after that.
	Cursor uint64
	// Own is what the store has certainly received.
	Own layout.Received
	// Passed is what the store has received or skipped, as layout.ReadPassed returns it.
	Passed layout.Received
	// Peer is what the peer has received or skipped.
	Peer layout.Received
}

// Judge returns the verdict for a key. Stores keep no delete markers, but one that has received a row and lacks it
// has applied its delete.
func Judge(k Key) Verdict {
	switch {
	case k.Ours == k.Theirs, k.Theirs > k.Cursor:
		return NotLater
	case k.Theirs == 0:
		return judgeOnlyOurs(k)
	case k.Ours == 0:
		return judgeOnlyTheirs(k)
	case k.Theirs > k.Ours:
		return Later
	}
	return NotLater
}

func judgeOnlyOurs(k Key) Verdict {
	switch {
	case k.Peer.Has(k.Ours):
		return Later
	case k.Ours > k.Peer.Settled, k.Own.Has(k.Ours), k.Passed.Has(k.Ours):
		return NotLater
	}
	return Unsure // the store has read the row between two gaps, so the peer may have too
}

func judgeOnlyTheirs(k Key) Verdict {
	switch {
	case k.Own.Has(k.Theirs):
		return NotLater
	case k.Passed.Has(k.Theirs):
		return Unsure // the store has most likely deleted the row, and the peer's value is outdated in any case
	}
	return Later
}
