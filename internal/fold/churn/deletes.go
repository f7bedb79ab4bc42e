package churn

import "time"

// Delete describes a mass delete. Since and Last say when its first and its latest delete were applied.
type Delete struct {
	Since, Last   time.Time
	Removed       uint64
	FirstRevision uint64
	FirstWritten  time.Time
}

// Commit describes how one commit has changed the table.
type Commit struct {
	// Before and After are its rows, or -1 if they are not counted.
	Before, After int64
	// Removed counts the deletes. FirstRevision and FirstWritten are of the first, if it has a message.
	Removed, FirstRevision uint64
	FirstWritten           time.Time
}

// slot sums up the commits of ten seconds.
type slot struct {
	began    time.Time
	deletes  Delete
	reported uint64 // of those, the ones that are part of a mass delete

	before, fewest, most int64 // rows, or -1
}

const slotLength = 10 * time.Second

// Committed notes a commit, and returns the latest mass delete.
func (w *Watch) Committed(c Commit) Delete {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.committing, w.size = false, c.After
	for len(w.slots) > 0 && now.Sub(w.slots[0].began) > shortMemory {
		w.slots = w.slots[1:]
	}
	if len(w.slots) == 0 || now.Sub(w.slots[len(w.slots)-1].began) >= slotLength {
		w.slots = append(w.slots, slot{began: now, before: c.Before, fewest: c.Before, most: c.Before})
	}
	s := &w.slots[len(w.slots)-1]
	s.fewest, s.most = min(s.fewest, c.After), max(s.most, c.After)
	if c.Removed > 0 {
		if s.deletes.Removed == 0 {
			s.deletes = Delete{Since: now, FirstRevision: c.FirstRevision, FirstWritten: c.FirstWritten}
		}
		s.deletes.Last, s.deletes.Removed = now, s.deletes.Removed+c.Removed
		w.deletedAt = now
		w.lost(max(w.shrunk(now), w.lostSoFar))
	}
	w.lostSoFar = 0
	return w.report.Delete
}

// lastMinute splits the slots at a minute before the latest delete.
func (w *Watch) lastMinute() (earlier, recent []slot) {
	i := len(w.slots)
	for i > 0 && w.deletedAt.Sub(w.slots[i-1].began) <= time.Minute {
		i--
	}
	return w.slots[:i], w.slots[i:]
}

func deletesIn(slots []slot) (n uint64) {
	for _, s := range slots {
		n += s.deletes.Removed
	}
	return n
}

// shrunk returns how many rows the last minute's deletes have cost the table, judged by its size alone.
func (w *Watch) shrunk(now time.Time) uint64 {
	earlier, recent := w.lastMinute()
	deletes := deletesIn(recent)
	if w.size < 0 || deletes < w.deleteLimit() {
		return deletes
	}
	var had int64
	for _, s := range recent {
		had = max(had, s.most)
	}
	// A large table has a routine long before its bucket has had several writes for each row.
	hasRoutine := !isNew(w.latest.revision, uint64(had)) || deletesIn(earlier) > 0 && w.size > had*3/4
	if w.cfg.Noted && hasRoutine { // only rows that the table has had all along count
		had = recent[0].before
		for _, s := range earlier {
			had = min(had, s.fewest)
		}
		// Until the node has seen an hourly sweep, it can tell only a wipe from that.
		if watched := now.Sub(w.started); watched < young || watched < shortMemory && w.size > had/4 {
			return 0
		}
	}
	lost := min(deletes, uint64(max(had-w.size, 0)))
	if lost >= w.deleteLimit() && deletes < 3*w.usualDeletes(earlier) {
		return 0
	}
	return lost
}

// usualDeletes returns the most deletes in a minute of these slots, apart from those of a mass delete.
func (w *Watch) usualDeletes(slots []slot) (most uint64) {
	for i, first := range slots {
		var n uint64
		for _, s := range slots[i:] {
			if s.began.Sub(first.began) >= time.Minute {
				break
			}
			n += s.deletes.Removed - s.reported
		}
		most = max(most, n)
	}
	return most
}

// deleteLimit returns how many lost rows are a mass delete.
func (w *Watch) deleteLimit() uint64 {
	if w.size < 0 || w.cfg.Owned {
		return w.cfg.DeletesAt
	}
	return min(w.cfg.DeletesAt, max(w.cfg.DeletesAt/10, uint64(w.size), 1))
}

// lost makes the last minute's deletes a mass delete, or a part of the current one, if they have cost that many rows.
func (w *Watch) lost(rows uint64) {
	if w.committing {
		w.lostSoFar = max(w.lostSoFar, rows)
		return
	}
	if rows < w.deleteLimit() {
		return
	}
	_, recent := w.lastMinute()
	run := &w.report.Delete
	begins := true
	for i := range recent {
		s := &recent[i]
		if s.deletes.Removed == 0 {
			continue
		}
		if begins && s.reported == 0 {
			*run = s.deletes
			run.Removed = 0
		}
		begins = false
		run.Last, run.Removed = s.deletes.Last, run.Removed+s.deletes.Removed-s.reported
		s.reported = s.deletes.Removed
	}
}
