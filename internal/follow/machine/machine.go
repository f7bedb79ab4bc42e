// Package machine is the watch loop as a pure state machine: Step takes one input and returns the effects to carry out.
// It has no goroutines, clock or I/O and sees no keys or values, so the model checker runs the code that ships.
// Package follower turns effects into calls and their results into inputs.
//
// Its invariants:
//   - A flush's hooks return before its commit begins, and the commit before the cursor is reported.
//   - Flushes run one at a time, in delivery order.
//   - A failed flush is retried before anything newer is committed; hooks that have succeeded do not run again.
//   - A flush loses no batch. One whose hooks keep failing takes in newer ones (flush.go).
//   - Only a repair moves the cursor back.
//   - An audit clears no doubt that arose after it began (doubts.go).
package machine

import (
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Config is the machine's fixed part.
type Config struct {
	// HasStore is true if flushes are committed to a store. Otherwise a flush only runs hooks.
	HasStore bool
	// Windowed makes a flush wait for its window or for MaxUpdates, instead of starting right after the previous one.
	Windowed bool
	// MaxUpdates and MaxBytes bound one receive, and so one flush of one receive; at least 1.
	MaxUpdates, MaxBytes int
	// BulkUpdates and BulkBytes replace them while a watch catches up from at least BulkUpdates revisions behind.
	// A receive then collects that much, as long as the log has updates pending.
	BulkUpdates, BulkBytes int
	// FitUpdates and FitBytes, if not 0, lower the size of such a flush to what the memory budget allows. They change
	// neither when a watch counts as far behind, nor how large a failing flush may grow.
	FitUpdates, FitBytes int
	// BulkParts, if not 0, lowers BulkUpdates to that part of the backlog, but not below MaxUpdates.
	BulkParts int
	// FirstBulkUpdates, if not 0, is a smaller backlog from which the flushes of a first load are bulk too. They stay
	// within MaxUpdates and MaxBytes.
	FirstBulkUpdates int
	// Extends makes such a flush large by extending it instead; see HooksDone.Extend.
	Extends bool
	// QueueUpdates and QueueBytes pause receiving while that much waits for a flush. The limits of a flush apply
	// instead if they are larger.
	QueueUpdates, QueueBytes int
	// MaxFailures is how many times in a row one flush's hooks or store apply may fail before the loop stops.
	MaxFailures int
	// GrowAfter, if not 0, is how many times a flush's hooks fail before it takes in newer batches.
	GrowAfter int
	// CanRepair enables audits, and repairs for a watch that cannot resume or a start without a cursor. It needs a
	// store. Without it such a watch stops the loop with its error.
	CanRepair bool
	// AuditsUnproven runs an audit for each new reason, and until one succeeds, even if none can clear the pending one.
	AuditsUnproven bool
	// Sweeps is true if a table drops the rows that age out; see Doubts.Mirrored.
	Sweeps bool
}

// Phase is where the loop is, for status.
type Phase uint8

const (
	PhaseOpening Phase = iota
	PhaseWatching
	// PhaseWaiting is the backoff before the next attempt to open a watch.
	PhaseWaiting
	// PhaseRepairing means that the watch cannot resume at the cursor.
	PhaseRepairing
	PhaseStopping
	PhaseStopped
)

func (p Phase) String() string {
	return [...]string{"opening", "watching", "waiting", "repairing", "stopping", "stopped"}[p]
}

// M is the machine's state. Copy it with Clone.
type M struct {
	cfg      Config
	phase    Phase
	stopWith error // the error to stop with after the last commit
	hydrated bool  // has caught up at least once

	// seen is what a re-opened watch resumes after. Every cursor that is committed takes SeenEvicting from it.
	seen         kv.Cursor
	committed    kv.Cursor       // in the store, or, without one, hooks returned
	pendingAudit kv.PendingAudit // including what is not committed yet
	storedAudit  kv.PendingAudit // as committed

	// The flush in progress.
	flush      Flush
	stage      stage
	failures   int
	transient  int // how many of the failures do not count towards MaxFailures
	retryArmed bool
	alone      bool // its batch has Batch.Alone

	watch  watchState
	queue  queue
	repair repairState
	audit  auditState
	doubts Doubts
}

// watchState describes the current watch.
type watchState struct {
	head      uint64 // the log's end when it began
	headKnown bool
	evicts    bool // see Opened.Evicts
	relisting bool // it began with every current value
	caughtUp  bool // with head
	bulk      bool // far behind, until caught up
	bulkSize  int  // the most updates in a bulk flush
	bulked    bool // a bulk flush was committed since the fold last caught up
	receiving bool // a Receive is outstanding
	openTries int  // since something was last received
}

// queue holds the batches that wait for a flush.
type queue struct {
	batches        []Batch
	updates, bytes int
	window         window
	draining       int // batches that do not wait for the window
}

// window is the state of the timer that delays a flush; see Config.Windowed.
type window uint8

const (
	windowUnset window = iota
	windowArmed
	windowOver
)

type stage uint8

const (
	stageIdle stage = iota
	stageHooks
	stageStore
	stageExtended // the flush waits for more batches
)

// New returns a machine that resumes from a committed cursor and pending audit, and its first effects.
func New(cfg Config, resume kv.Cursor, pendingAudit kv.PendingAudit) (*M, []Effect) {
	m := &M{cfg: cfg, committed: resume, seen: resume, pendingAudit: pendingAudit, storedAudit: pendingAudit}
	m.audit.laterGap = laterGapOf(pendingAudit, resume)
	return m, m.proceed(m.begin(nil))
}

// Clone returns an independent copy.
func (m *M) Clone() *M {
	c := *m
	c.queue.batches = slices.Clone(m.queue.batches)
	c.flush.Batches = slices.Clone(m.flush.Batches)
	return &c
}

// Phase returns the current phase.
func (m *M) Phase() Phase { return m.phase }

// Committed returns the cursor of the last finished flush.
func (m *M) Committed() kv.Cursor { return m.committed }

// Hydrated reports whether the fold has caught up at least once.
func (m *M) Hydrated() bool { return m.hydrated }

// Failures returns the number of consecutive failures of the current flush.
func (m *M) Failures() int { return m.failures }

// Step handles one input and appends the effects to out. After a Stop effect it does nothing.
func (m *M) Step(in Input, out []Effect) []Effect {
	if m.phase == PhaseStopped {
		return out
	}
	switch in := in.(type) {
	case Resumed:
		out = m.doubts.raise(in.Doubts, out)
	case Opened:
		out = m.opened(in, out)
	case OpenFailed:
		out = m.watchGone(in.End, in.Err, out)
	case Received:
		out = m.doubts.raise(in.Doubts, out)
		m.received(in.Batch)
	case WatchEnded:
		m.watch.receiving = false
		if m.phase == PhaseWatching {
			out = append(out, CloseWatch{})
			out = m.watchGone(in.End, in.Err, out)
		}
	case RetentionRead:
		m.retention(in.Evicted)
		m.needAudit(in.AuditReasons, in.Head)
		neverEvicted := in.Whole && !m.seen.SeenEvicting
		m.listed(neverEvicted || in.Young)
		m.audit.asked = m.audit.asked || in.Audit
	case Filled:
		out = m.filled(in, out)
	case Injected:
		m.injected(in.Batch)
	case HooksDone:
		out = m.hooksDone(in, out)
	case StoreDone:
		out = m.storeDone(in, out)
	case Repaired:
		out = m.repaired(in, out)
	case RepairFailed:
		m.repair.step = repairNone
		out = m.watchGone(EndTransient, in.Err, out)
	case Audited:
		out = m.audited(in, out)
	case GapChecked:
		out = m.doubts.gaps.clear(in.Number, out)
	case TimerFired:
		out = m.timer(in.Timer, out)
	case Drain:
		m.queue.draining = len(m.queue.batches)
	case Shutdown:
		out = m.shutdown(out)
	case DeadlinePassed:
		return m.stop(&ShutdownError{Committed: m.committed, Pending: m.queue.updates + m.flush.Updates}, out)
	}
	return m.proceed(out)
}

func (m *M) opened(in Opened, out []Effect) []Effect {
	m.doubts.auditCanceled()
	out = m.doubts.raise(in.Doubts, out)
	if m.phase == PhaseStopping {
		return append(out, CloseWatch{})
	}
	m.phase = PhaseWatching
	m.watch.head, m.watch.headKnown, m.watch.caughtUp = in.Head, true, false
	m.watch.evicts = in.Evicts
	m.retention(in.Evicted)
	m.needAudit(in.AuditReasons, in.Head)
	m.audit.stale = true // the log may have been rewound and rewritten meanwhile
	m.watch.bulk = !m.cfg.Windowed && in.Backlog >= uint64(m.cfg.BulkUpdates)
	m.watch.bulkSize = m.cfg.bulkSize(in.Backlog)
	if !m.watch.bulk && m.committed.IsNone() && m.cfg.loadsInBulk(in.Backlog) {
		m.watch.bulk, m.watch.bulkSize = true, ordinarySize
	}
	return m.noteCaughtUp(out)
}

// watchGone handles a watch that ended or failed to open.
func (m *M) watchGone(end End, err error, out []Effect) []Effect {
	if m.phase == PhaseStopping {
		return out
	}
	if end == EndTransient {
		m.phase = PhaseWaiting
		out = append(out, Arm{Timer: TimerOpen, Attempt: m.watch.openTries})
		m.watch.openTries++
		return out
	}
	m.phase = PhaseRepairing
	m.needRepair(end, err)
	return out
}

func (m *M) received(b Batch) {
	m.watch.receiving = false
	m.watch.openTries = 0
	rev := protocol.NextCursor(protocol.CursorStep{Current: m.seen.Revision(), High: b.High.Seq(), Frontier: b.Frontier})
	m.seen = moved(m.seen, rev, b)
	m.retention(b.Evicted)
	m.needAudit(b.AuditReasons, rev)
	m.enqueue(b)
}

func (m *M) enqueue(b Batch) {
	m.queue.batches = append(m.queue.batches, b)
	m.queue.updates += b.Updates
	m.queue.bytes += b.Bytes
}

// moved returns c at revision rev, with the time of the batch's last message if that is at rev, and otherwise with
// that of its frontier.
func moved(c kv.Cursor, rev uint64, b Batch) kv.Cursor {
	if rev == c.Revision() {
		return c
	}
	c.Version = kv.Revision(rev)
	if c.SeenEvicting {
		c.WrittenAt = b.FrontierMillis
		if rev == b.High.Seq() {
			c.WrittenAt = b.HighMillis
		}
	}
	return c
}

func (m *M) noteCaughtUp(out []Effect) []Effect {
	if m.watch.caughtUp || !m.watch.headKnown || !protocol.Hydrated(m.committed.Revision(), m.watch.head) {
		return out
	}
	relisted := m.watch.relisting || m.pendingAudit.Why&kv.AuditListing != 0
	urgent := m.reviewDoubts()
	m.audit.asked = m.audit.asked || urgent
	out = append(out, CaughtUp{Cursor: m.committed, First: !m.hydrated, Bulk: m.watch.bulked, Relisted: relisted, Urgent: urgent})
	m.watch.caughtUp, m.hydrated, m.watch.bulk, m.watch.bulked = true, true, false, false
	return out
}

func (m *M) timer(t Timer, out []Effect) []Effect {
	switch t {
	case TimerOpen:
		if m.phase == PhaseWaiting {
			m.phase = PhaseOpening
			out = m.begin(out)
		}
	case TimerWindow:
		m.queue.window = windowUnset
		if len(m.queue.batches) > 0 {
			m.queue.window = windowOver
		}
	case TimerAudit:
		m.audit.step = auditDue
	case TimerRetry:
		if !m.retryArmed {
			break
		}
		m.retryArmed = false
		if m.stage == stageStore {
			out = append(out, ApplyStore{Flush: m.flush})
		} else {
			m.grow()
			out = append(out, RunHooks{Flush: m.flush})
		}
	}
	return out
}

func (m *M) shutdown(out []Effect) []Effect {
	if m.phase == PhaseStopping {
		return out
	}
	m.phase = PhaseStopping
	return append(out, CloseWatch{})
}

func (m *M) stop(err error, out []Effect) []Effect {
	m.phase = PhaseStopped
	return append(out, CloseWatch{}, Stop{Cursor: m.committed, Err: err})
}

// proceed starts whatever the state allows. Updates come first: everything else that commits, repairs or stops waits until
// they are flushed.
func (m *M) proceed(out []Effect) []Effect {
	if m.phase == PhaseStopped {
		return out
	}
	if m.flushDue() {
		out = m.startFlush(out)
	}
	if m.flushed() {
		out = m.commitState(out)
	}
	out = m.armWindow(out)
	if m.flushed() && !m.watch.receiving {
		switch needed := m.repair.step == repairNeeded; {
		case m.phase == PhaseStopping:
			return m.stop(m.stopWith, out)
		case needed && !m.cfg.CanRepair:
			m.repair.step = repairNone
			return m.stop(m.repair.err, out)
		case needed:
			out = m.startRepair(out)
		}
	}
	out = m.scheduleAudit(out)
	return m.receive(out)
}

// receive asks the watch for more while the queue has room, or the flush in progress has.
func (m *M) receive(out []Effect) []Effect {
	updates, bytes := m.limits()
	room := m.queue.updates < max(updates, m.cfg.QueueUpdates) && m.queue.bytes < max(bytes, m.cfg.QueueBytes)
	if m.phase != PhaseWatching || m.watch.receiving || !room && !m.hasRoomToGrow() {
		return out
	}
	m.watch.receiving = true
	return append(out, Receive{Max: updates, MaxBytes: bytes, Gather: m.watch.bulk})
}
