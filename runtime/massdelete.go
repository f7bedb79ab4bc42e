package fold

import (
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// DefaultMassDeleteAt is the default of Options.MassDeleteAt.
const DefaultMassDeleteAt = 1000

// MassDelete is a run of deletes in one table at the rate of Options.MassDeleteAt or more.
type MassDelete struct {
	// Since and Last are when this fold applied the first and the latest of them.
	Since   time.Time `json:"since"`
	Last    time.Time `json:"last"`
	Removed uint64    `json:"removed"`
	// FirstRevision is the revision of the first delete, so an artifact with a lower cursor predates them all. FirstWritten
	// is its time on the server. Both are zero if a repair made the deletes.
	FirstRevision uint64    `json:"first_revision,string"`
	FirstWritten  time.Time `json:"first_written,omitzero"`
}

// massDeleteLimit returns how many deletes in a minute are a mass delete, given the rows that are left (-1 if unknown).
func massDeleteLimit(at uint64, left int64) uint64 {
	if left < 0 {
		return at
	}
	return min(at, max(at/10, uint64(left)))
}

// deleteWindow counts a table's deletes of the last minute, in slots of ten seconds.
type deleteWindow struct {
	slots      []MassDelete
	mass       MassDelete
	unreported uint64 // deletes since mass.Last
	grown      bool
}

func (w *deleteWindow) add(now time.Time, first *kv.Update, n, limit uint64) {
	w.slots = slices.DeleteFunc(w.slots, func(s MassDelete) bool { return now.Sub(s.Last) > time.Minute })
	if len(w.slots) == 0 || now.Sub(w.slots[len(w.slots)-1].Since) >= 10*time.Second {
		slot := MassDelete{Since: now, FirstRevision: first.Version.Seq()}
		if first.UnixNano > 0 {
			slot.FirstWritten = time.Unix(0, first.UnixNano)
		}
		w.slots = append(w.slots, slot)
	}
	last := &w.slots[len(w.slots)-1]
	last.Last, last.Removed = now, last.Removed+n
	w.unreported += n
	var sum uint64
	for _, s := range w.slots {
		sum += s.Removed
	}
	if sum < limit {
		return
	}
	if w.mass.Last.Before(w.slots[0].Since) { // a new run
		w.mass = w.slots[0]
		w.mass.Removed = sum
	} else {
		w.mass.Removed += w.unreported
	}
	w.mass.Last, w.unreported, w.grown = now, 0, true
}

// takeGrown reports whether mass has changed since the last call.
func (w *deleteWindow) takeGrown() (grown bool) {
	grown, w.grown = w.grown, false
	return grown
}
