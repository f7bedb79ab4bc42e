package machine

import (
	"cmp"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// flushed reports whether no flush is in progress and no batch waits for one.
func (m *M) flushed() bool { return m.stage == stageIdle && len(m.queue.batches) == 0 }

// flushDue reports whether a flush can start, or an extended one go on.
func (m *M) flushDue() bool {
	q := &m.queue
	if m.stage == stageExtended {
		return len(q.batches) > 0 || !m.catchingUp(m.flush.Cursor)
	}
	if m.stage != stageIdle || len(q.batches) == 0 {
		return false
	}
	updates, bytes := m.limits()
	full := q.updates >= updates || q.bytes >= bytes
	return !m.cfg.Windowed || q.window == windowOver || full || q.draining > 0 || m.phase != PhaseWatching
}

// armWindow starts the timer of the batches that wait.
func (m *M) armWindow(out []Effect) []Effect {
	if !m.cfg.Windowed || len(m.queue.batches) == 0 || m.queue.window != windowUnset || m.phase == PhaseStopping {
		return out
	}
	m.queue.window = windowArmed
	return append(out, Arm{Timer: TimerWindow})
}

// catchingUp reports whether a watch that began far behind still has updates after c.
func (m *M) catchingUp(c kv.Cursor) bool {
	return m.watch.bulk && m.phase == PhaseWatching && !protocol.Hydrated(c.Revision(), m.watch.head)
}

// bulkSize returns the most updates in one bulk flush of a backlog. That size decides how much memory a load takes.
func (c *Config) bulkSize(backlog uint64) int {
	if c.BulkParts == 0 {
		return c.BulkUpdates
	}
	part := max(backlog/uint64(c.BulkParts)+1, uint64(c.MaxUpdates))
	return int(min(part, uint64(c.BulkUpdates)))
}

// ordinarySize is the bulk size of a watch whose flushes keep the ordinary bounds.
const ordinarySize = 0

// loadsInBulk reports whether FirstBulkUpdates applies to a first load of a backlog.
func (c *Config) loadsInBulk(backlog uint64) bool {
	enabled := c.FirstBulkUpdates > 0 && c.HasStore && !c.Windowed && !c.Extends
	return enabled && backlog >= uint64(c.FirstBulkUpdates)
}

// limits returns the current bounds of one flush.
func (m *M) limits() (updates, bytes int) {
	if m.watch.bulk && !m.cfg.Extends && m.watch.bulkSize != ordinarySize {
		return lowered(m.watch.bulkSize, m.cfg.FitUpdates), lowered(m.cfg.BulkBytes, m.cfg.FitBytes)
	}
	return m.cfg.MaxUpdates, m.cfg.MaxBytes
}

// lowered returns n, or limit if that is less and not 0.
func lowered(n, limit int) int { return min(n, cmp.Or(limit, n)) }

// startFlush dequeues as many batches as fit in one flush, and at least one.
func (m *M) startFlush(out []Effect) []Effect {
	updates, bytes := m.limits()
	f := Flush{Cursor: m.committed, PendingAudit: m.pendingAudit, Bulk: m.watch.bulk}
	if m.stage == stageExtended {
		f.Cursor = m.flush.Cursor
	}
	f.Cursor.SeenEvicting = m.seen.SeenEvicting
	n := 0
	for _, b := range m.queue.batches {
		if n > 0 && (b.Alone || m.queue.batches[n-1].Alone || f.Updates+b.Updates > updates || f.Bytes+b.Bytes > bytes) {
			break
		}
		n++
		f.add(b)
		m.alone = b.Alone
	}
	m.queue.batches = slices.Delete(m.queue.batches, 0, n)
	m.queue.updates -= f.Updates
	m.queue.bytes -= f.Bytes
	f.Updates, f.Bytes, f.MayExtend = f.Updates+m.flush.Updates, f.Bytes+m.flush.Bytes, m.cfg.Extends && m.catchingUp(f.Cursor)
	m.queue.draining = max(m.queue.draining-n, 0)
	if m.queue.window == windowOver {
		m.queue.window = windowUnset
	}
	m.flush, m.stage, m.failures = f, stageHooks, 0
	return append(out, RunHooks{Flush: f})
}

// add appends a batch to the flush.
func (f *Flush) add(b Batch) {
	f.Batches = append(f.Batches, b.ID)
	f.Updates += b.Updates
	f.Bytes += b.Bytes
	rev := protocol.NextCursor(protocol.CursorStep{Current: f.Cursor.Revision(), High: b.High.Seq(), Frontier: b.Frontier})
	f.Cursor = moved(f.Cursor, rev, b)
}

func (m *M) hooksDone(in HooksDone, out []Effect) []Effect {
	if in.Err != nil {
		return m.failed(in.Err, in.Fatal, in.Transient, out)
	}
	m.failures, m.transient = 0, 0
	if in.Extend {
		m.stage = stageExtended
		return out
	}
	if m.cfg.HasStore {
		m.stage = stageStore
		return append(out, ApplyStore{Flush: m.flush})
	}
	return m.flushDone(out)
}

func (m *M) storeDone(in StoreDone, out []Effect) []Effect {
	if in.Err != nil {
		return m.failed(in.Err, in.Fatal, in.Transient, out)
	}
	return m.flushDone(out)
}

func (m *M) failed(err error, fatal, transient bool, out []Effect) []Effect {
	m.failures++
	if transient {
		m.transient++
	}
	if fatal {
		return m.stop(err, out)
	}
	if m.failures-m.transient >= m.cfg.MaxFailures {
		what := FailedHooks
		if m.stage == stageStore {
			what = FailedStore
		}
		return m.stop(&FailStopError{What: what, Failures: m.failures, Cursor: m.committed, Err: err}, out)
	}
	m.retryArmed = true
	return append(out, Arm{Timer: TimerRetry, Attempt: m.failures - 1})
}

func (m *M) flushDone(out []Effect) []Effect {
	moved := m.committed != m.flush.Cursor
	m.committed, m.storedAudit = m.flush.Cursor, m.flush.PendingAudit
	m.watch.bulked = m.watch.bulked || m.flush.Bulk
	m.failures, m.transient = 0, 0
	m.stage = stageIdle
	out = append(out, Committed{Flush: m.flush, Moved: moved})
	m.flush = Flush{}
	return m.noteCaughtUp(out)
}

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
