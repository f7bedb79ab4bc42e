// Package machine is the watch loop as a pure state machine: Step takes one input and returns the effects to carry out.
// It has no goroutines, clock or I/O and sees no keys or values, so the model checker runs the code that ships.
// Package follower turns effects into calls and their results into inputs.
//
// Its invariants:
//   - A flush's hooks return before its commit begins, and the commit before the cursor is reported.
//   - Flushes run one at a time, in delivery order.
//   - A failed flush is retried unchanged before anything newer; hooks that have succeeded do not run again.
//   - Only a repair moves the cursor back.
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
	// Extends makes such a flush large by extending it instead; see HooksDone.Extend.
	Extends bool
	// QueueUpdates and QueueBytes pause receiving while that much waits for a flush. The limits of a flush apply
	// instead if they are larger.
	QueueUpdates, QueueBytes int
	// MaxFailures is how many times in a row one flush's hooks or store apply may fail before the loop stops.
	MaxFailures int
	// CanRepair enables audits, and repairs for a watch that cannot resume or a start without a cursor. It needs a
	// store. Without it such a watch stops the loop with its error.
	CanRepair bool
	// AuditsUnproven runs an audit for each new reason, and until one succeeds, even if none can clear the pending one.
	AuditsUnproven bool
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
	cfg   Config
	phase Phase

	committed    kv.Cursor       // in the store, or, without one, hooks returned
	seen         kv.Cursor       // received: what a re-opened watch resumes after
	seenEvicting bool            // cursors carry SeenEvicting from now on
	pendingAudit kv.PendingAudit // the pending audit, including what is not committed yet; storedAudit is the committed one
	storedAudit  kv.PendingAudit
	head         uint64 // the log's end when the current watch began
	headKnown    bool
	relisting    bool // the current watch began with every current value
	caughtUp     bool // with the current watch's head
	hydrated     bool // has caught up at least once
	bulk         bool // far behind, until caught up
	bulked       bool // a bulk flush was committed since it last caught up

	pending        []Batch
	pendingUpdates int
	pendingBytes   int
	windowArmed    bool
	windowOver     bool
	draining       int // pending batches that do not wait for a window

	receiving  bool // a Receive is outstanding
	openTries  int  // since something was last received
	flush      Flush
	stage      stage
	failures   int
	transient  int // how many of the failures do not count towards MaxFailures
	retryArmed bool

	ended     bool // no watch without a repair; set until the queue is flushed
	end       error
	endKind   End
	repairing bool            // a Repair is outstanding
	since     kv.PendingAudit // audit reasons that arose since the repair started
	decided   bool            // outcome is adopted after the flush in progress
	outcome   Repaired        // of the last repair
	reopen    bool            // a watch opens there once it is committed
	newLog    bool            // the log's identity must be committed with it
	stopWith  error           // the error to stop with after the last commit

	auditing   bool // an Audit is outstanding
	auditStale bool // a repair or a new watch started since, so the audit's result is ignored
	auditArmed bool
	auditDue   bool
	auditAsked bool // an audit is wanted, whatever is pending
	unproven   bool // no listing can clear the pending audit
}

type stage uint8

const (
	stageIdle stage = iota
	stageHooks
	stageStore
	stageExtended // the flush waits for more batches
)

// New returns a machine that resumes from a committed cursor and pending audit, and its first effects.
func New(cfg Config, resume kv.Cursor, pendingAudit kv.PendingAudit) (*M, []Effect) {
	m := &M{cfg: cfg, committed: resume, seen: resume, seenEvicting: resume.SeenEvicting, pendingAudit: pendingAudit, storedAudit: pendingAudit}
	return m, m.proceed(m.begin(nil))
}

// Clone returns an independent copy.
func (m *M) Clone() *M {
	c := *m
	c.pending = slices.Clone(m.pending)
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
	case Opened:
		out = m.opened(in, out)
	case OpenFailed:
		out = m.watchGone(in.End, in.Err, out)
	case Received:
		m.received(in.Batch)
	case WatchEnded:
		m.receiving = false
		if m.phase == PhaseWatching {
			out = append(out, CloseWatch{})
			out = m.watchGone(in.End, in.Err, out)
		}
	case RetentionRead:
		m.retention(in.Evicted)
		m.needAudit(in.AuditReasons, in.Head)
		m.listed(in.Whole)
		m.auditAsked = m.auditAsked || in.Audit
	case Injected:
		m.injected(in.Batch)
	case HooksDone:
		out = m.hooksDone(in, out)
	case StoreDone:
		out = m.storeDone(in, out)
	case Repaired:
		out = m.repaired(in, out)
	case RepairFailed:
		m.repairing = false
		out = m.watchGone(EndTransient, in.Err, out)
	case Audited:
		out = m.audited(in, out)
	case TimerFired:
		out = m.timer(in.Timer, out)
	case Drain:
		m.draining = len(m.pending)
	case Shutdown:
		out = m.shutdown(out)
	case DeadlinePassed:
		return m.stop(&ShutdownError{Committed: m.committed, Pending: m.pendingUpdates + m.flush.Updates}, out)
	}
	return m.proceed(out)
}

func (m *M) opened(in Opened, out []Effect) []Effect {
	if m.phase == PhaseStopping {
		return append(out, CloseWatch{})
	}
	m.phase = PhaseWatching
	m.head, m.headKnown, m.caughtUp = in.Head, true, false
	m.retention(in.Evicted)
	m.needAudit(in.AuditReasons, in.Head)
	m.auditStale = true // the log may have been rewound and rewritten meanwhile
	m.bulk = !m.cfg.Windowed && in.Backlog >= uint64(m.cfg.BulkUpdates)
	return m.noteCaughtUp(out)
}

// watchGone handles a watch that ended or failed to open.
func (m *M) watchGone(end End, err error, out []Effect) []Effect {
	if m.phase == PhaseStopping {
		return out
	}
	if end == EndTransient {
		m.phase = PhaseWaiting
		out = append(out, Arm{Timer: TimerOpen, Attempt: m.openTries})
		m.openTries++
		return out
	}
	m.phase = PhaseRepairing
	m.ended, m.end, m.endKind = true, err, end
	return out
}

func (m *M) received(b Batch) {
	m.receiving = false
	m.openTries = 0
	rev := protocol.NextCursor(protocol.CursorStep{Current: m.seen.Revision(), High: b.High.Seq(), Frontier: b.Frontier})
	m.seen = moved(m.seen, rev, b)
	m.retention(b.Evicted)
	m.needAudit(b.AuditReasons, rev)
	m.enqueue(b)
}

func (m *M) enqueue(b Batch) {
	m.pending = append(m.pending, b)
	m.pendingUpdates += b.Updates
	m.pendingBytes += b.Bytes
}

// moved returns c at revision rev, with the time of the batch's last message if that is at rev.
func moved(c kv.Cursor, rev uint64, b Batch) kv.Cursor {
	if rev == c.Revision() {
		return c
	}
	c.Version = kv.Revision(rev)
	if c.SeenEvicting {
		c.WrittenAt = 0
		if rev == b.High.Seq() {
			c.WrittenAt = b.HighMillis
		}
	}
	return c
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
	m.bulked = m.bulked || m.flush.Bulk
	m.failures, m.transient = 0, 0
	m.stage = stageIdle
	out = append(out, Committed{Flush: m.flush, Moved: moved})
	m.flush = Flush{}
	return m.noteCaughtUp(out)
}

func (m *M) noteCaughtUp(out []Effect) []Effect {
	if m.caughtUp || !m.headKnown || !protocol.Hydrated(m.committed.Revision(), m.head) {
		return out
	}
	relisted := m.relisting || m.pendingAudit.Why&kv.AuditListing != 0
	out = append(out, CaughtUp{Cursor: m.committed, First: !m.hydrated, Bulk: m.bulked, Relisted: relisted})
	m.caughtUp, m.hydrated, m.bulk, m.bulked = true, true, false, false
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
		m.windowArmed, m.windowOver = false, len(m.pending) > 0
	case TimerAudit:
		m.auditArmed, m.auditDue = false, true
	case TimerRetry:
		if !m.retryArmed {
			break
		}
		m.retryArmed = false
		if m.stage == stageStore {
			out = append(out, ApplyStore{Flush: m.flush})
		} else {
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

// proceed starts whatever the state allows.
func (m *M) proceed(out []Effect) []Effect {
	if m.phase == PhaseStopped {
		return out
	}
	if m.stage == stageIdle && m.shouldFlush() || m.stage == stageExtended && (len(m.pending) > 0 || !m.catchingUp(m.flush.Cursor)) {
		out = m.startFlush(out)
	}
	if m.stage == stageIdle && len(m.pending) == 0 {
		out = m.commitState(out)
	}
	if m.cfg.Windowed && len(m.pending) > 0 && !m.windowArmed && !m.windowOver && m.phase != PhaseStopping {
		m.windowArmed = true
		out = append(out, Arm{Timer: TimerWindow})
	}
	idle := m.stage == stageIdle && len(m.pending) == 0 && !m.receiving
	switch {
	case m.phase == PhaseStopping && idle:
		return m.stop(m.stopWith, out)
	case m.ended && idle:
		m.ended = false
		if !m.cfg.CanRepair {
			return m.stop(m.end, out)
		}
		out = m.repair(out)
	}
	out = m.audit(out)
	if m.phase == PhaseWatching && !m.receiving && m.queueHasRoom() {
		m.receiving = true
		updates, bytes := m.limits()
		out = append(out, Receive{Max: updates, MaxBytes: bytes, Gather: m.bulk})
	}
	return out
}

func (m *M) shouldFlush() bool {
	if len(m.pending) == 0 {
		return false
	}
	updates, bytes := m.limits()
	if m.pendingUpdates >= updates || m.pendingBytes >= bytes || m.phase != PhaseWatching {
		return true
	}
	return !m.cfg.Windowed || m.windowOver || m.draining > 0
}

// catchingUp reports whether a watch that began far behind still has updates after c.
func (m *M) catchingUp(c kv.Cursor) bool {
	return m.bulk && m.phase == PhaseWatching && !protocol.Hydrated(c.Revision(), m.head)
}

// limits returns the current bounds of one flush.
func (m *M) limits() (updates, bytes int) {
	if m.bulk && !m.cfg.Extends {
		return m.cfg.BulkUpdates, m.cfg.BulkBytes
	}
	return m.cfg.MaxUpdates, m.cfg.MaxBytes
}

func (m *M) queueHasRoom() bool {
	updates, bytes := m.limits()
	return m.pendingUpdates < max(updates, m.cfg.QueueUpdates) && m.pendingBytes < max(bytes, m.cfg.QueueBytes)
}

// startFlush dequeues as many batches as fit in one flush, and at least one.
func (m *M) startFlush(out []Effect) []Effect {
	updates, bytes := m.limits()
	f := Flush{Cursor: m.committed, PendingAudit: m.pendingAudit, Bulk: m.bulk}
	if m.stage == stageExtended {
		f.Cursor = m.flush.Cursor
	}
	f.Cursor.SeenEvicting = m.seenEvicting
	n := 0
	for _, b := range m.pending {
		if n > 0 && (b.Alone || m.pending[n-1].Alone || f.Updates+b.Updates > updates || f.Bytes+b.Bytes > bytes) {
			break
		}
		n++
		f.Batches = append(f.Batches, b.ID)
		f.Updates += b.Updates
		f.Bytes += b.Bytes
		rev := protocol.NextCursor(protocol.CursorStep{Current: f.Cursor.Revision(), High: b.High.Seq(), Frontier: b.Frontier})
		f.Cursor = moved(f.Cursor, rev, b)
	}
	m.pending = slices.Delete(m.pending, 0, n)
	m.pendingUpdates -= f.Updates
	m.pendingBytes -= f.Bytes
	f.Updates, f.Bytes, f.MayExtend = f.Updates+m.flush.Updates, f.Bytes+m.flush.Bytes, m.cfg.Extends && m.catchingUp(f.Cursor)
	m.windowOver, m.draining = false, max(m.draining-n, 0)
	m.flush, m.stage, m.failures = f, stageHooks, 0
	return append(out, RunHooks{Flush: f})
}
