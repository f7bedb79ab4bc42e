package churn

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

// The share of a table that has changed, times the age of the youngest old value, must reach these. For traffic that
// is steady, the product is the window. For a job that rewrites or sweeps a table, it is the job's period.
const (
	unusualInAMinute = 90 * time.Minute
	unusualForASweep = 6 * time.Hour  // a busy hour brings several times the rows of an average one
	unusualInAnHour  = 16 * time.Hour // longer than a working day or a night
)

// judge looks for a mass change and a mass delete that end at the latest change.
func (w *Watch) judge(now time.Time) {
	l := &w.latest
	if w.size < 0 || l.at == 0 {
		return
	}
	if l.unjudged > 0 {
		l.unjudged = 0
		lastMinute := w.changedAfter(l.at - int64(time.Minute))
		bar := unusualForASweep
		if !w.isSweep(lastMinute) {
			bar = unusualInAMinute
			w.findFirstBurst(now, lastMinute)
		}
		minute := w.unusual(lastMinute, bar)
		// Rows that were reported don't count again. Otherwise each ordinary edit would renew the alert for an hour.
		from := max(l.at-int64(time.Hour), w.report.Change.Last.UnixNano())
		hour := w.unusual(w.changedAfter(from), unusualInAnHour)
		switch {
		case w.isShare(minute.changed(), minute.Rows, 10):
			w.found(minute, "1m")
		case w.isShare(hour.changed(), hour.Rows, 4) || w.isShare(hour.Removed, hour.Rows, 10):
			w.found(hour, "1h")
		}
		w.lost(minute.Removed)
	}
	w.confirmFirstBurst(now)
}

// isSweep reports whether these changes look like the work of a job that removes expired rows. Such a job leaves the
// newer rows, and takes those that have come in one after the other during one of its periods.
func (w *Watch) isSweep(rows []row) bool {
	removed := oldestFirst(rows, func(r row) bool { return r.removed && r.age >= longestPeriod })
	n := len(removed)
	if n == 0 || int64(n)<<w.halved > 4*w.size {
		return false
	}
	overwritten := oldestFirst(rows, func(r row) bool { return !r.removed && r.age >= longestPeriod })
	spread := removed[n/10].age - removed[n-1-n/10].age // without the few that others have removed
	return len(overwritten) < n && spread >= 5*time.Minute && spread <= longestPeriod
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

func (w *Watch) changedAfter(from int64) (rows []row) {
	for _, r := range w.rows {
		if r.changes > 0 && r.at > from {
			rows = append(rows, r)
		}
	}
	return rows
}

// unusual returns the largest set of these rows whose share of the table, times its least age, reaches the bar.
func (w *Watch) unusual(rows []row, bar time.Duration) (largest Change) {
	c, authors := Change{Rows: uint64(w.size)}, map[string]int{}
	for _, r := range oldestFirst(rows, func(r row) bool { return r.age >= bar }) {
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

// oldestFirst returns the rows that keep accepts, by the age of what their change has replaced.
func oldestFirst(rows []row, keep func(row) bool) []row {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !keep(r) })
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(b.age, a.age) })
	return rows
}
