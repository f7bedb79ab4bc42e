// Package settle decides up to which revision the reads of a fold are complete, and up to which they must be for Sync. Its
// decisions are pure functions, which the models call too. [Watch] applies them to a fold, and [Serves] to a wait for the fleet.
//
// A bucket keeps only the last message of a key. So a watch skips a write that is overwritten before its delivery, and the
// cursor passes that write while the newer value is still on its way. A revision is settled when the rows show every write up
// to it, or a later value of its key.
package settle

import "github.com/typedfold/fold/runtime/protocol"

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
