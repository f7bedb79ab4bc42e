package machine

import "slices"

// Hooks may fail on one value. Its correction is then behind them in the log, so a flush whose hooks keep failing takes in the
// newer batches. It is still one commit that ends where a batch ends, so atomic batches stay whole.

// grows reports whether the flush in progress takes in newer batches before its next attempt.
func (m *M) grows() bool {
	return m.cfg.GrowAfter > 0 && m.stage == stageHooks && m.failures >= m.cfg.GrowAfter && !m.alone
}

// hasRoomToGrow reports whether the flush in progress grows, and would take in more than what is queued.
func (m *M) hasRoomToGrow() bool {
	return m.grows() && m.flush.Updates+m.queue.updates < m.cfg.BulkUpdates && m.flush.Bytes+m.queue.bytes < m.cfg.BulkBytes
}

// grow moves the watch's batches from the queue into the flush in progress, up to the limits of a bulk flush. They pass injected
// changes, which are checked against the rows when their turn comes.
func (m *M) grow() {
	if !m.grows() {
		return
	}
	f, q := &m.flush, &m.queue
	f.Batches = slices.Clone(f.Batches)
	f.Cursor.SeenEvicting, f.PendingAudit = m.seen.SeenEvicting, m.pendingAudit
	var left []Batch
	for _, b := range q.batches {
		if b.Alone || f.Updates >= m.cfg.BulkUpdates || f.Bytes >= m.cfg.BulkBytes {
			left = append(left, b)
			continue
		}
		f.add(b)
		q.updates -= b.Updates
		q.bytes -= b.Bytes
	}
	q.batches, q.draining = left, min(q.draining, len(left))
	if len(left) == 0 && q.window == windowOver {
		q.window = windowUnset
	}
}

// Growing reports whether the flush in progress will take in what the watch delivers next, if its hooks fail again.
func (m *M) Growing() bool { return m.hasRoomToGrow() && m.repair.step != repairNeeded }
