package masschange

import (
	"cmp"
	"slices"
	"time"
)

// Change counts the rows that a mass change has hit. Above maxSample rows, its counts are estimates.
type Change struct {
	Last                 time.Time
	Within               string
	Overwritten, Removed uint64
	Purged               uint64 // of those removed
	Rows                 uint64 // the table's rows and the removed ones
	Author               string // the commonest label, or "" if that is none
}

func (c *Change) changed() uint64 { return c.Overwritten + c.Removed }

// minRows is the fewest rows of a mass change.
const minRows = 20

// The share of a table that has changed, times the age of the youngest old value, must reach these. For traffic that
// is steady, the product is the window. For a job that rewrites or sweeps a table, it is the job's period.
const (
	unusualInAMinute = 90 * time.Minute
	unusualInAnHour  = 16 * time.Hour // longer than a working day or a night
)

// judge looks for a mass change that ends at the latest change.
func (w *Watch) judge() {
	if w.size < 0 || w.unjudged == 0 {
		return
	}
	w.unjudged = 0
	minute := w.unusual(w.latest-int64(time.Minute), unusualInAMinute)
	// Rows that were reported don't count again. Otherwise each ordinary edit would renew the alert for an hour.
	hour := w.unusual(max(w.latest-int64(time.Hour), w.report.Change.Last.UnixNano()), unusualInAnHour)
	switch {
	case w.isShare(minute.changed(), minute.Rows, 10):
		w.found(minute, "1m")
	case w.isShare(hour.changed(), hour.Rows, 4) || w.isShare(hour.Removed, hour.Rows, 10):
		w.found(hour, "1h")
	}
	if minute.Removed >= w.cfg.DeletesAt/2 { // an estimate may be too low
		w.oldRemovedAt = time.Now()
	}
}

func (w *Watch) found(c Change, within string) {
	if c.Last.After(w.report.Change.Last) {
		c.Within, c.Overwritten = within, min(c.Overwritten, uint64(w.size)) // an estimate may be too high
		w.report.Change = c
	}
}

// isShare reports whether changed is enough for a mass change, and at least one in oneIn rows.
func (w *Watch) isShare(changed, rows, oneIn uint64) bool {
	return changed>>w.halved >= minRows && changed*oneIn >= rows
}

// unusual returns the largest set of the changes after a time whose share of the table, times its least age, reaches
// the bar.
func (w *Watch) unusual(after int64, bar time.Duration) (largest Change) {
	var old []row
	for _, r := range w.rows {
		if r.at > after && r.age >= bar {
			old = append(old, r)
		}
	}
	slices.SortFunc(old, func(a, b row) int { return cmp.Compare(b.age, a.age) })
	c, authors := Change{Rows: uint64(w.size)}, map[string]int{}
	for _, r := range old {
		w.add(&c, r)
		if authors[r.author]++; authors[r.author] > authors[c.Author] {
			c.Author = r.author
		}
		if float64(c.changed())*float64(r.age) >= float64(c.Rows)*float64(bar) {
			largest = c
		}
	}
	return largest
}

func (w *Watch) add(c *Change, r row) {
	n := uint64(1) << w.halved
	if r.removed {
		c.Removed, c.Rows = c.Removed+n, c.Rows+n
	} else {
		c.Overwritten += n
	}
	if r.unmarked {
		c.Purged += n
	}
	if at := time.Unix(0, r.at); at.After(c.Last) {
		c.Last = at
	}
}
