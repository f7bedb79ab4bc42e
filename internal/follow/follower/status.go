package follower

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// Status is the follower's state after one step of its loop. Nothing that it points to is modified afterwards.
type Status struct {
	// Phase stays PhaseWaiting across retries, until a watch is open. Since is when it began, or when hydration ended.
	Phase    machine.Phase
	Since    time.Time
	Hydrated bool
	// Resumed reports whether the store had a cursor at the start, and its first load was complete.
	Resumed bool
	// Loaded means that the fold has caught up with the log since the start, so that only Filling delays Hydrated.
	Loaded bool
	// Filling means that the store may lack evicted updates, and that no Attempt to get them has ended. AwaitsRows
	// means that it is a new store, which an attempt must release.
	Filling, AwaitsRows bool
	// Starting means that it has resumed, is not hydrated yet, and has been making progress.
	Starting bool
	// Refused means that Starting has ended at a refusal by the server, and that it has not caught up since.
	Refused bool
	// EmptySince is when LoadOrStartEmpty gave up, until the follower is hydrated. Otherwise it is zero.
	EmptySince time.Time
	// CatchingUp means that the open watch has not yet settled at the head that the log had when it opened.
	CatchingUp bool
	// FailoverAt is when the follower, which had caught up, lost its watch with a replica of the bucket. It is zero once the
	// follower has caught up again, or has met any other failure.
	FailoverAt time.Time
	// Cursor is the committed cursor, and LastApply when it last changed.
	Cursor    kv.Cursor
	LastApply time.Time
	// Settled is the revision up to which the committed rows show every write, or a later value of its key.
	Settled uint64
	// Head is the log's highest known revision, and Pending the server's latest count of undelivered updates.
	Head, Pending uint64
	// BehindSince is when the oldest revision after Cursor became known, or zero.
	BehindSince time.Time
	// Markers is nil until the log's settings have been read.
	Markers *protocol.MarkerRules
	// PendingAudit is the committed one. Unproven means that no audit can clear it.
	PendingAudit kv.PendingAudit
	Unproven     bool
	// RoutineUntil is the time until which the pending audit is only a precaution, or zero.
	RoutineUntil time.Time
	// Unconfirmed counts the rows that are marked so.
	Unconfirmed uint64
	// UnmarkedTo is that of machine.Doubts: rows up to this revision may yet be marked as unconfirmed.
	UnmarkedTo uint64
	// Repair and Audit are the latest reports.
	Repair, Audit *repair.Report
	// Failures counts the consecutive failures of the current flush; FlushErr is the last of them.
	Failures int
	FlushErr error
	// WatchErr is why no watch is open, and Err why the follower stopped.
	WatchErr, Err error
	// Resumable means that Err is a refused repair, and that the loop still runs.
	Resumable bool
	// LastWatch has zero times while a watch is open, and if the last one had not caught up.
	LastWatch WatchEnd

	watch         *reading      // of the open watch, or nil
	whole         *settle.Watch // that watch, unless it is of a stream
	refusedPermit repair.Permit // the one that the refused repair had, while Resumable
	flushed       uint64        // ID of the last committed batch
	queued        bool          // it waits for other folds to catch up first
	startAudit    startAuditState
	mirrorDoubted bool      // machine.Doubts.Mirrored
	pendingSince  time.Time // when an audit became pending, or zero
	outage        outageLog // zero while a watch is open
	// denied is the latest watch error that was a denial. Each has its own address.
	denied *error
	// logChanged means that Cursor is a revision of a log that was replaced or rewound. It lasts until a watch opens.
	logChanged bool
	isMove     bool // see HasMoved
	// adopting lasts from the end of a repair that has adopted a log until a watch opens.
	adopting bool
	logs     Logs

	// updates and bytes count the committed updates, and epoch is that of settle.Position.
	updates, bytes, epoch uint64
	// lostUpTo is that of the machine, and triedTo that of fillState.
	lostUpTo, triedTo uint64
	// See consistency.
	consistent, repaired bool
}

// noteFailover updates FailoverAt for a watch that has ended, or has not opened. A new watch that fails before it has caught up does
// not make the failover younger.
func (s *Status) noteFailover(err error) {
	switch {
	case !errors.Is(err, bucket.ErrReplicaLost):
		s.FailoverAt = time.Time{}
	case s.passedHead():
		s.FailoverAt = time.Now()
	}
}

// published holds the status that other goroutines read. It is copied in and out, so publishing allocates nothing.
type published struct {
	mu       sync.Mutex
	status   Status
	start    starter
	advanced chan struct{} // closed when a wait may be over; nil while nobody waits
	tasks    *task.Group   // may be nil

	emptySince time.Time

	logs atomic.Pointer[Logs] // not guarded by mu
}

// Status returns the latest status. It does not wait for the loop.
func (f *Follower) Status() Status {
	f.published.mu.Lock()
	defer f.published.mu.Unlock()
	s := f.published.status
	if !s.Hydrated && s.Phase != machine.PhaseStopped {
		stage := f.published.start.Stage
		s.Starting, s.Refused = stage == start.CatchingUp, stage == start.Refused
	}
	if !s.Hydrated {
		s.EmptySince = f.published.emptySince
	}
	if s.Head <= s.Cursor.Revision() && f.pending.Load() == 0 { // pending updates can vanish without a step of the loop
		s.BehindSince = time.Time{}
	}
	return s
}

// freshFor is how long an applied update stands for a sign that the watch is alive.
const freshFor = time.Second

// FreshAfter returns the revision after which the rows have come from the open watch. The log may have been rewound
// before that watch, and may have other values at earlier revisions. ok is false unless the watch is of the bucket
// itself, has caught up, and has just delivered.
func (f *Follower) FreshAfter() (revision uint64, ok bool) {
	f.published.mu.Lock()
	defer f.published.mu.Unlock()
	s := &f.published.status
	isFollowing := s.Phase == machine.PhaseWatching && s.watch != nil && s.WatchErr == nil && s.Err == nil
	if !isFollowing || s.watch.info.Mirror {
		return 0, false
	}
	hasCaughtUp := s.Hydrated && !s.CatchingUp && s.logs.Rows == s.logs.Bucket
	return s.watch.asked, hasCaughtUp && time.Since(s.LastApply) < freshFor
}

// updateStatus completes the loop's draft with the machine's state, and publishes it.
func (f *Follower) updateStatus() {
	f.updateStartAudit()
	s := &f.draft
	s.Phase, s.Cursor, s.Failures = f.m.Phase(), f.m.Committed(), f.m.Failures()
	if s.Phase == machine.PhaseOpening && s.WatchErr != nil {
		s.Phase = machine.PhaseWaiting
	}
	if s.Resumable = s.Err != nil; s.Resumable {
		s.Phase = machine.PhaseStopped
	}
	s.watch, s.whole = nil, nil
	if f.watch != nil {
		s.watch, s.whole = f.watch.reading, f.watch.whole
		s.outage = outageLog{}
	}
	settled := f.m.Doubts().LimitSettled(s.Settled)
	s.CatchingUp = s.watch != nil && (settled < f.goal || s.Cursor.Revision() < s.watch.info.Last)
	if s.passedHead() {
		s.FailoverAt = time.Time{}
	}
	s.PendingAudit, s.Unproven = f.m.PendingAudit()
	s.UnmarkedTo = f.m.Doubts().UnmarkedTo
	s.Filling, s.AwaitsRows = f.isFilling(), f.fill.awaits
	s.lostUpTo, s.triedTo = f.m.LostUpTo(), f.fill.triedTo
	s.mirrorDoubted = f.m.Doubts().Mirrored
	s.RoutineUntil = f.routineUntil(s)
	f.updateConsistency(s)
	s.Unconfirmed = uint64(f.notes.unconfirmed.Load())
	s.Pending, s.Markers = f.pending.Load(), f.log.markers.Load()
	s.BehindSince = f.lag.since(s.Cursor.Revision(), max(s.Head, s.Cursor.Revision()+s.Pending), time.Now)
	f.publishDraft()
}

// publishDraft publishes the draft, whose own settled revision disregards late gaps.
func (f *Follower) publishDraft() {
	f.publishLogs()
	s := f.draft
	if f.m != nil { // nil if the store could not be read
		s.Settled = f.m.Doubts().LimitSettled(s.Settled)
	}
	f.published.set(s)
	if !s.Hydrated {
		f.reportToStart(&s)
	}
}

// set fills in the times of s, publishes it and wakes the waiters.
func (p *published) set(s Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := &p.status
	s.Since, s.LastApply = old.Since, old.LastApply
	if s.Phase != old.Phase || s.Phase == machine.PhaseWatching && s.Hydrated != old.Hydrated {
		s.Since = time.Now()
	}
	if s.Cursor != old.Cursor {
		s.LastApply = time.Now()
	}
	if p.advanced != nil && (s.Cursor != old.Cursor || s.Settled != old.Settled || s.Hydrated != old.Hydrated || s.flushed != old.flushed ||
		s.denied != old.denied || s.logChanged != old.logChanged || s.watch != old.watch || s.Failures != old.Failures ||
		s.Resumable != old.Resumable || s.refusedPermit != old.refusedPermit || s.startAudit != old.startAudit ||
		s.consistent != old.consistent || s.Audit != old.Audit || s.Filling != old.Filling ||
		s.triedTo != old.triedTo) {
		p.wake()
	}
	p.wakeTasks(old, &s)
	p.status = s
}

// wake makes the waiters check again. The caller must hold mu.
func (p *published) wake() {
	if p.advanced != nil {
		close(p.advanced)
		p.advanced = nil
	}
}

// check returns nil if reached is true of the status, and otherwise a channel that is closed when it may have become so.
func (p *published) check(reached func(*Status) bool) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reached(&p.status) {
		return nil
	}
	if p.advanced == nil {
		p.advanced = make(chan struct{})
	}
	return p.advanced
}

// next returns the status, and a channel that is closed when a wait may be over.
func (p *published) next() (Status, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.advanced == nil {
		p.advanced = make(chan struct{})
	}
	return p.status, p.advanced
}

const (
	lagResolution = time.Second
	lagSteps      = 16
)

// lag records when revisions that are not applied yet became known. It uses the local clock only.
type lag struct{ marks []lagMark }

// lagMark says that the log had reached rev at a time.
type lagMark struct {
	rev uint64
	at  time.Time
}

// since returns when the oldest revision after applied became known, or zero if applied has reached head.
func (l *lag) since(applied, head uint64, now func() time.Time) time.Time {
	l.marks = slices.DeleteFunc(l.marks, func(m lagMark) bool { return min(m.rev, head) <= applied })
	if head <= applied {
		return time.Time{}
	}
	if n := len(l.marks); n == 0 || head > l.marks[n-1].rev {
		l.add(lagMark{head, now()})
	}
	return l.marks[0].at
}

func (l *lag) add(m lagMark) {
	// The resolution gets coarser as the lag grows, so the number of marks is logarithmic in it.
	if n := len(l.marks); n > 0 && m.at.Sub(l.marks[n-1].at) < max(lagResolution, m.at.Sub(l.marks[0].at)/lagSteps) {
		l.marks[n-1].rev = m.rev
		return
	}
	l.marks = append(l.marks, m)
}

// Inform makes the follower notify the group's signals, and tell it the size of the fleet. It must be called before Run.
func (f *Follower) Inform(g *task.Group) {
	f.published.tasks = g
	g.Fleet.Consumers = func() int { return f.log.latest.Load().info.Consumers }
}

// wakeTasks notifies the signals for a step from old to s. The caller must hold mu, so a task that wakes reads s.
func (p *published) wakeTasks(old, s *Status) {
	if p.tasks == nil {
		return
	}
	if s.Cursor != old.Cursor || s.flushed != old.flushed {
		p.tasks.Committed.Notify()
	}
	failureChanged := s.Failures != old.Failures || (s.Err == nil) != (old.Err == nil) || s.logChanged != old.logChanged
	loadChanged := s.Hydrated != old.Hydrated || s.CatchingUp != old.CatchingUp || (s.Cursor.Revision() == 0) != (old.Cursor.Revision() == 0)
	fillChanged := s.Loaded != old.Loaded || s.Filling != old.Filling || (s.Unconfirmed == 0) != (old.Unconfirmed == 0)
	if s.Phase != old.Phase || s.PendingAudit != old.PendingAudit || failureChanged || loadChanged || fillChanged {
		p.tasks.Changed.Notify()
	}
}
