package fold

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/runtime/kv"
)

// MassChange reports that at least 20 rows of a table were overwritten with other values or deleted, and that they were a tenth
// of it within a minute or a quarter within an hour, or that a tenth was deleted within an hour. Counts above 2,048 are estimates.
type MassChange struct {
	// Last is the server's time of the latest change, and Within is "1m" or "1h".
	Last        time.Time `json:"last"`
	Within      string    `json:"within"`
	Overwritten uint64    `json:"overwritten"`
	Removed     uint64    `json:"removed"`
	// Purged counts the removed rows that an audit or a repair found missing, as after a purge of the stream.
	Purged uint64 `json:"purged,omitempty"`
	// Rows counts the table's rows and the removed ones.
	Rows uint64 `json:"rows"`
}

const minMassChange = 20

// churn follows how much of a table changes.
type churn struct {
	journal.Churn
	mass atomic.Pointer[MassChange]
	// Used by the journal's task alone.
	warned   time.Time // MassChange.Last of the last warning
	warnings throttle
}

// countRows makes the fold maintain the row counts that Status shows, and that mass changes are measured by.
func (f *Fold) countRows(ctx context.Context) (task.Next, error) {
	if !f.follower.Status().Hydrated {
		return task.Next{}, nil
	}
	for _, t := range f.sink.tables {
		_, _ = (&view{t: t}).count(ctx, rawPrefix{text: t.Schema.Prefix()}) // reads and commits report a failing store
	}
	return task.Next{Done: true}, nil
}

// addChurn fills in the shares and the mass change of a table's status.
func (t *table) addChurn(s *TableStatus) {
	if rows := t.count.Shown.Load(); rows >= 0 && t.journal != nil {
		minute, hour := t.churn.Count()
		s.ChangedHour = t.churn.check(hour, "1h", uint64(rows), 4)
		s.ChangedMinute = t.churn.check(minute, "1m", uint64(rows), 10)
	}
	if m := t.churn.mass.Load(); m != nil {
		s.MassChange = new(*m)
	}
}

// check returns the share of the rows that changed, and notes a mass change if that is one in oneIn or more.
func (c *churn) check(w journal.Changed, within string, left, oneIn uint64) float64 {
	rows, changed := left+w.Removed, w.Overwritten+w.Removed
	if changed >= minMassChange && changed*oneIn >= rows || w.Removed >= minMassChange && w.Removed*10 >= rows {
		c.mass.Store(&MassChange{Last: w.Last, Within: within, Overwritten: w.Overwritten, Removed: w.Removed, Purged: w.Unmarked, Rows: rows})
	}
	return min(float64(changed)/float64(max(rows, 1)), 1)
}

func (k *tableSink) warnOfMassChanges() {
	for _, t := range k.tables {
		var s TableStatus
		t.addChurn(&s)
		if m := s.MassChange; m != nil && m.Last.After(t.churn.warned) && t.churn.warnings.allow() {
			t.churn.warned = m.Last
			k.log.Warn("fold: mass change", "table", t.Name, "overwritten", m.Overwritten, "removed", m.Removed, "rows", m.Rows, "within", m.Within)
		}
	}
}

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

// massDeleteLimit returns how many deletes in a minute are a mass delete of the table.
func (t *table) massDeleteLimit(at uint64) uint64 {
	left := t.count.Shown.Load()
	if left < 0 || t.Schema.Owner != nil { // one node that stops may take half of the owned rows with it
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
