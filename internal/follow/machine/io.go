package machine

import (
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// Batch summarizes a group of updates. The follower keeps the updates themselves under ID.
type Batch struct {
	ID      uint64
	Updates int
	Bytes   int
	// High is the highest known version in it; unknown when it has none.
	High kv.Version
	// HighMillis is the time of High's message, Unix milliseconds; 0 when not known.
	HighMillis uint64
	// Frontier is the delivery's frontier; 0 when it had none.
	Frontier uint64
	// FrontierMillis is a time before which nothing after Frontier was written, Unix milliseconds; 0 when not known.
	FrontierMillis uint64
	// AuditReasons holds the reasons for an audit found in these updates.
	AuditReasons kv.AuditReason
	// Evicted is true if the updates show that the log has evicted current values.
	Evicted bool
	// Alone gives the batch a flush of its own, after all earlier batches.
	Alone bool
}

// Flush is one run of the hooks and one commit, for any number of batches.
type Flush struct {
	Batches []uint64
	Updates int
	Bytes   int
	// Cursor and PendingAudit are committed with the updates.
	Cursor       kv.Cursor
	PendingAudit kv.PendingAudit
	// Bulk is true while the fold catches up from far behind.
	Bulk bool
	// MayExtend allows HooksDone.Extend. It is true only if more updates are certain to follow.
	MayExtend bool
}

// Input is something that happened.
type Input interface{ isInput() }

// Opened answers OpenWatch when the watch is open.
type Opened struct {
	// Head is the log's last revision at that time; Backlog estimates the number of updates up to it.
	Head, Backlog uint64
	// Evicted is true if the log has evicted current values.
	Evicted bool
	// AuditReasons holds the reasons for an audit found when the watch opened.
	AuditReasons kv.AuditReason
	// Doubts come from the revisions that the watch has skipped at its start.
	Doubts Raised
	// Evicts is true if the log's limits can remove current values.
	Evicts bool
}

// RetentionRead reports a new reading of the log's settings.
type RetentionRead struct {
	Evicted bool
	// AuditReasons holds the reasons for an audit up to Head, the log's last revision.
	AuditReasons kv.AuditReason
	Head         uint64
	// Whole is true if the log has never evicted anything, so that every re-list was complete.
	Whole bool
	// Young is true if all rows were just written back, and were too young to have been evicted when the re-list ended.
	Young bool
	// Audit asks for an audit although none is pending, or none could clear it.
	Audit bool
}

// Filled reports that peers have supplied what the fold had missed up to a revision, which its cursor had reached.
type Filled struct {
	AsOf uint64
	// Checked is true if no row is left that an audit would have to mark as unconfirmed.
	Checked bool
	// Whole is true if the fold now lacks nothing, and has no unconfirmed row. Inherited then holds the reasons for an
	// audit that remain.
	Whole     bool
	Inherited kv.AuditReason
}

// Injected queues changes of a repair or an audit. They are flushed like any batch, but do not move the cursor.
type Injected struct{ Batch Batch }

// End classifies why a watch ended or failed to open.
type End uint8

const (
	// EndTransient means that a retry may succeed.
	EndTransient End = iota
	// EndExpired means that the log no longer holds everything after the cursor.
	EndExpired
	// EndLogChanged means that the log was replaced or rewound.
	EndLogChanged
	// EndNoCursor means that there is no cursor to resume from.
	EndNoCursor
)

// OpenFailed answers OpenWatch on an error.
type OpenFailed struct {
	End End
	Err error
}

// Received answers a Receive.
type Received struct {
	Batch  Batch
	Doubts Raised
}

// WatchEnded answers a Receive when there is nothing more to receive from this watch.
type WatchEnded struct {
	End End
	Err error
}

// HooksDone answers RunHooks. A fatal error is not retried; a transient one does not count towards MaxFailures.
type HooksDone struct {
	Err              error
	Fatal, Transient bool
	// Extend puts off the commit: the hooks have taken what they need of the batches. RunHooks follows again with the next
	// ones, or with none if the watch ends first. Cursor and counts then cover them all.
	Extend bool
}

// StoreDone answers ApplyStore. Fatal and Transient are as in HooksDone.
type StoreDone struct {
	Err              error
	Fatal, Transient bool
}

// Repaired answers Repair. The machine commits Cursor and PendingAudit and opens a watch there, as a re-list if Relist is set.
// If Err is set, it stops instead.
type Repaired struct {
	Cursor       kv.Cursor
	PendingAudit kv.PendingAudit
	Relist       bool
	// NewLog is true if the log's identity has changed, which forces a commit.
	NewLog bool
	Err    error
	// Marked is true if the repair has removed or marked the rows that Doubts.UnmarkedTo was about.
	Marked bool
	// Doubts are about the rows that it has brought. They apply even with Err.
	Doubts Raised
	// WholeLog replaces the gaps that are not cleared when the outcome is committed, since their revisions may be another log's.
	WholeLog Gap
}

// RepairFailed answers Repair when a retry may succeed.
type RepairFailed struct{ Err error }

// Audited answers Audit.
type Audited struct {
	// Before is the log's last revision when the audit began. The audit covers everything up to it.
	Before uint64
	// Unproven is true if no listing can clear the pending audit.
	Unproven bool
	// Contradiction is set if the log and the store have different histories.
	Contradiction error
	// Err is set if the audit did not finish. It is retried.
	Err error
}

// Timer names a timer.
type Timer uint8

const (
	TimerOpen Timer = iota
	TimerRetry
	TimerWindow
	TimerAudit
)

// TimerFired answers Arm.
type TimerFired struct{ Timer Timer }

// Drain flushes what was received so far without waiting for its window.
type Drain struct{}

// Shutdown flushes what was received, then stops the machine.
type Shutdown struct{}

// DeadlinePassed stops the machine at once with a ShutdownError.
type DeadlinePassed struct{}

func (Opened) isInput()         {}
func (OpenFailed) isInput()     {}
func (Received) isInput()       {}
func (WatchEnded) isInput()     {}
func (HooksDone) isInput()      {}
func (StoreDone) isInput()      {}
func (RetentionRead) isInput()  {}
func (Filled) isInput()         {}
func (Injected) isInput()       {}
func (Repaired) isInput()       {}
func (RepairFailed) isInput()   {}
func (Audited) isInput()        {}
func (TimerFired) isInput()     {}
func (Drain) isInput()          {}
func (Shutdown) isInput()       {}
func (DeadlinePassed) isInput() {}

// Effect is something to do.
type Effect interface{ isEffect() }

// OpenWatch opens a watch after the cursor, or with Relist one that delivers all current values first. It is answered
// by Opened or OpenFailed.
type OpenWatch struct {
	After  kv.Cursor
	Relist bool
}

// CloseWatch closes the watch, if there is one. An outstanding Receive is still answered.
type CloseWatch struct{}

// Receive reads the available updates up to the limits. With Gather it reads on until it reaches a limit or the log has
// none pending. It is answered by Received or WatchEnded.
type Receive struct {
	Max, MaxBytes int
	Gather        bool
}

// RunHooks runs the flush's hooks. It is answered by HooksDone. A retry may have more batches, after the same first ones.
type RunHooks struct{ Flush Flush }

// ApplyStore commits the flush. It is answered by StoreDone.
type ApplyStore struct{ Flush Flush }

// Committed reports a finished flush, and whether it moved the cursor.
type Committed struct {
	Flush Flush
	Moved bool
}

// CaughtUp reports that everything the log held when the watch opened is committed.
type CaughtUp struct {
	Cursor kv.Cursor
	// First is true the first time: the fold is now hydrated.
	First bool
	// Bulk is true if bulk flushes were used, after which the store may need compacting.
	Bulk bool
	// Relisted is true if this watch was a re-list, or an earlier re-list may have been incomplete.
	Relisted bool
	// Urgent is true if a doubt makes the next audit urgent.
	Urgent bool
}

// Repair starts a repair: the watch cannot resume or there is no cursor, and everything received is committed.
// It is answered by Repaired or RepairFailed.
type Repair struct {
	Committed    kv.Cursor
	PendingAudit kv.PendingAudit
	End          End
	Err          error
}

// Audit starts a background search for rows that were deleted from the log. It is answered by Audited.
type Audit struct {
	Committed    kv.Cursor
	PendingAudit kv.PendingAudit
	// MarkUpTo is Doubts.UnmarkedTo.
	MarkUpTo uint64
}

// Arm starts a timer; Attempt counts from 0 and makes it longer.
type Arm struct {
	Timer   Timer
	Attempt int
}

// Stop ends the loop. Err is nil after a clean shutdown.
type Stop struct {
	Cursor kv.Cursor
	Err    error
}

func (OpenWatch) isEffect()  {}
func (CloseWatch) isEffect() {}
func (Receive) isEffect()    {}
func (RunHooks) isEffect()   {}
func (ApplyStore) isEffect() {}
func (Committed) isEffect()  {}
func (CaughtUp) isEffect()   {}
func (Repair) isEffect()     {}
func (Audit) isEffect()      {}
func (Arm) isEffect()        {}
func (Stop) isEffect()       {}

// Failed names what failed too often.
type Failed string

const (
	FailedHooks Failed = "hooks"
	FailedStore Failed = "store apply"
)

// FailStopError ends a loop whose flush failed too many times in a row. The cursor covers nothing of that flush.
type FailStopError struct {
	What     Failed
	Failures int
	Cursor   kv.Cursor
	Err      error
}

func (e *FailStopError) Error() string {
	return fmt.Sprintf("%s failed %d consecutive times after cursor %v: %v", e.What, e.Failures, e.Cursor, e.Err)
}

func (e *FailStopError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *FailStopError) Hint() string {
	if e.What == FailedStore {
		return "reads still serve the data up to the cursor; check the store's disk, then restart; " +
			"with Options.KeepRetrying a node waits for the store"
	}
	return "reads still serve the data up to the cursor; fix the hook that fails on the next updates, then restart; " +
		"a table's hook can skip a row with fold.Reject, and with Options.KeepRetrying a node waits for the hook"
}

// ShutdownError ends a loop whose last flush did not finish before the deadline.
type ShutdownError struct {
	Committed kv.Cursor
	// Pending counts the updates received but not committed. The next start receives them again.
	Pending int
}

func (e *ShutdownError) Error() string {
	return fmt.Sprintf("shutdown deadline passed with %d updates after cursor %v not committed; the next start receives them again", e.Pending, e.Committed)
}
