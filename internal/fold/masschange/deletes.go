package masschange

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
	// Loads is true if it has deletes from before the store existed. The rows that they remove are no loss.
	Loads bool
}

// slot sums up the commits of ten seconds.
type slot struct {
	began    time.Time
	most     int64 // rows, or -1
	deletes  Delete
	reported uint64 // of those, the ones that are part of a mass delete
}

const slotLength = 10 * time.Second

// Committed notes a commit, and returns the latest mass delete.
func (w *Watch) Committed(c Commit) Delete {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.committing, w.size = false, c.After
	if c.Loads {
		w.slots, c.Before = nil, c.After
	}
	for len(w.slots) > 0 && now.Sub(w.slots[0].began) > time.Minute {
		w.slots = w.slots[1:]
	}
	if len(w.slots) == 0 || now.Sub(w.slots[len(w.slots)-1].began) >= slotLength {
		w.slots = append(w.slots, slot{began: now, most: c.Before})
	}
	s := &w.slots[len(w.slots)-1]
	s.most = max(s.most, c.After)
	if c.Removed > 0 {
		if s.deletes.Removed == 0 {
			s.deletes = Delete{Since: now, FirstRevision: c.FirstRevision, FirstWritten: c.FirstWritten}
		}
		s.deletes.Last, s.deletes.Removed = now, s.deletes.Removed+c.Removed
		if w.isMassDelete(now) {
			w.reportDeletes()
		}
	}
	return w.report.Delete
}

// isMassDelete judges the last minute's deletes.
func (w *Watch) isMassDelete(now time.Time) bool {
	var deletes uint64
	var had int64
	for _, s := range w.slots {
		deletes, had = deletes+s.deletes.Removed, max(had, s.most)
	}
	if w.size < 0 {
		return deletes >= w.cfg.DeletesAt
	}
	lost := min(deletes, uint64(had-w.size))
	half := lost >= max(uint64(w.size), 1)
	switch {
	case lost < w.cfg.DeletesAt:
		emptied := w.size == 0 && lost >= max(w.cfg.DeletesAt/50, minRows)
		return !w.cfg.Owned && (emptied || half && lost >= w.cfg.DeletesAt/10)
	case half || !w.cfg.Noted:
		return true
	}
	w.judge()
	return now.Sub(w.oldRemovedAt) <= time.Minute
}

// reportDeletes makes the last minute's deletes a mass delete, or a part of the current one.
func (w *Watch) reportDeletes() {
	run, begins := &w.report.Delete, true
	for i := range w.slots {
		s := &w.slots[i]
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
