package churn

import "time"

// All values of a new bucket are young, so their ages show no accident. But a Watch that has seen the bucket's
// beginning knows that the table has no routine yet. So it reports the table's first burst: a quarter of its rows get
// their first change within a minute. It waits for longer than their values had stood, since counters change again.

// firstBurst is the state of that search.
type firstBurst struct {
	over bool // a burst was reported, or has turned out to be a routine

	// A burst that waits to be confirmed, if rows is not 0.
	change Change
	rows   int
	began  int64 // the server's time
	age    time.Duration
	wait   time.Duration
	due    time.Time
}

// has reports whether r belongs to the burst, and has not changed since.
func (b *firstBurst) has(r row) bool {
	return r.changes == 1 && r.at >= b.began && r.at <= b.change.Last.UnixNano() && 2*r.age >= b.age
}

// isNew reports whether at this revision the bucket has had too few writes for a routine of a table with these rows.
func isNew(revision, rows uint64) bool {
	const otherKeys = 256 // such as those of a fence
	return revision <= 4*rows+otherKeys
}

// findFirstBurst looks for a burst among the rows that have changed in the last minute.
func (w *Watch) findFirstBurst(now time.Time, rows []row) {
	if w.burst.over {
		return
	}
	rows = oldestFirst(rows, func(r row) bool { return r.changes == 1 })
	least := max(minRows, int(w.size/4)>>w.halved)
	if len(rows) < least {
		return
	}
	b := firstBurst{change: Change{Rows: uint64(w.size)}, began: w.latest.at, age: rows[least-1].age}
	for _, r := range rows {
		if 2*r.age >= b.age { // far younger rows are traffic beside the burst
			w.add(&b.change, r)
			b.rows, b.began = b.rows+1, min(b.began, r.at)
		}
	}
	last, waiting := b.change.Last.UnixNano(), w.burst.rows > 0
	switch {
	case 3*b.age < time.Duration(last-b.began): // the rows have come and gone in turn
	case !isNew(w.first.revision, b.change.Rows), b.age < young && time.Duration(last-w.first.at) > shortMemory,
		waiting && time.Duration(last-w.burst.began) > time.Minute:
		w.burst = firstBurst{over: true}
	case !waiting || b.change.Last.After(w.burst.change.Last):
		if waiting {
			b.began = min(b.began, w.burst.began)
		}
		b.due = now
		if b.age < young {
			b.wait = max(b.age*3/2, 2*time.Second)
			b.due = w.latest.noted.Add(b.wait)
		}
		w.burst = b
	}
}

// confirmFirstBurst reports the burst once it is due, unless its rows have changed again.
func (w *Watch) confirmFirstBurst(now time.Time) {
	b := w.burst
	if b.rows == 0 || now.Before(b.due) {
		return
	}
	w.burst = firstBurst{over: true}
	var standing []uint64
	for hash, r := range w.rows {
		if b.has(r) {
			standing = append(standing, hash)
		}
	}
	if 4*len(standing) < 3*b.rows {
		return
	}
	for _, hash := range standing { // if they are put back, their next loss is an accident too
		r := w.rows[hash]
		r.born, r.age = r.born-int64(presumedAge), r.age+presumedAge
		w.rows[hash] = r
	}
	if b.wait > time.Minute { // the alert counts its time from Last
		b.change.Last = b.change.Last.Add(b.wait)
	}
	w.found(b.change, "1m")
}
