package follower

import (
	"context"
	"errors"
	"os"
	"sync/atomic"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file records which evicted updates the store may have missed, and holds the fold back while its peers may
// supply them. Package peers asks the peers, in an Attempt after each first load and each loss.
//
// A new store is still in its first load until an attempt releases it, also after a restart. A store that has served
// before waits only until an attempt has ended, whatever its result.

// fillState belongs to the loop, except for the atomic fields.
type fillState struct {
	record kept.Record
	// awaits is true until a new store is released. releasing is true while the result of an attempt is committed.
	awaits, releasing bool
	// settled is the highest settled revision that was committed. No later loss is of an earlier revision.
	settled uint64
	// declined has the revisions of the rows that passes have declined. After a restart, one more pass finds them.
	declined kept.Revisions
	// triedTo is Attempt.AsOf of the last attempt that has ended.
	triedTo uint64
	// epoch changes when record starts over, which voids a running attempt. restored is true while that is due.
	epoch    uint64
	restored bool
	// exporterBeganAfter is repair.Outcome.BeganAfter of the last repair.
	exporterBeganAfter uint64
	// skipped is repair.Outcome.Skipped until the record has it.
	skipped bool

	// lack is why a new store can't be released, or nil.
	lack atomic.Pointer[error]
	// paging counts the passes that run.
	paging atomic.Int32
	// marking counts the starts and ends of the commits in which an audit marks rows, so it is odd during one.
	marking atomic.Uint64
	// wasBounded is true once a max age or a size limit may have evicted rows of the store.
	wasBounded atomic.Bool
	// neverEvicted is true if no peer or marker has told a new store of an eviction.
	neverEvicted atomic.Bool
}

// loadFill reads the state from the store. beginsToKeep is true if the store has dropped rows that a table now keeps.
func (f *Follower) loadFill(facts layout.Facts, beginsToKeep bool) (err error) {
	s := &f.fill
	if s.record, err = kept.ReadRecord(f.cfg.Store, facts); err != nil {
		return err
	}
	s.settled = facts.Settled
	if doubt := layout.Doubt(f.draft.PendingAudit); beginsToKeep && doubt != 0 {
		s.record.Missed = kept.AtFirstLoad(doubt)
	}
	if !f.cfg.HasPeers {
		return nil
	}

	if _, err := os.Stat(f.lackPath()); err == nil && layout.Doubt(facts.Audit) != 0 {
		s.record.Shown = true
		if s.record.Before == 0 { // its node was closed before it had recorded the doubt of its first load
			s.record.Missed = kept.AtFirstLoad(layout.Doubt(facts.Audit))
		}
	}
	s.awaits = facts.Loading || !f.draft.Resumed || s.record.Shown
	f.draft.Resumed = !s.awaits
	f.draft.AwaitsRows, f.draft.Filling = s.awaits, s.awaits
	return nil
}

func (s *fillState) isMarking() bool { return s.marking.Load()%2 == 1 }

func (f *Follower) lackPath() string { return store.SidePath(f.cfg.Store.Info().Path, layout.LackFile) }

// startOver replaces what the store has missed, since its rows now have another origin.
func (f *Follower) startOver(missed kept.Missed, deletes kept.Deletes) {
	s := &f.fill
	missed.Deletes = deletes
	f.deleted.epoch++
	s.record, s.settled, s.triedTo, s.restored = kept.Record{Missed: missed}, 0, 0, false
	s.declined = nil
	s.epoch++
}

// startOverAt is for a watch that reads all of a log with a last revision.
func (f *Follower) startOverAt(last uint64) {
	if f.repairs.permit.KeptTo == 0 {
		f.startOver(kept.AtFirstLoad(last), kept.AllDeletes)
		f.fill.wasBounded.Store(false)
		return
	}

	// After a rollback, the store keeps its beginning, and so still meets the markers of its rows.
	before := f.fill.record.EvictedUpTo(last)
	f.startOver(kept.Missed{Gaps: before.Gaps, Parts: before.Parts}.Lose(0, last), kept.SomeDeletes)
}

// noteMissed brings the record in line with the machine's doubts.
func (f *Follower) noteMissed() {
	s, lostUpTo := &f.fill, f.m.LostUpTo()
	switch {
	case s.restored && f.m.TakingOver():
		// The store now misses only what both it and the exporter have missed. A new one counts as begun with the
		// exporter, so an artifact of any age ends the wait for the rows that its exporter could have.
		missed := s.record.Lose(s.settled, lostUpTo).EvictedUpTo(lostUpTo)
		if f.repairs.startedAt.IsNone() {
			missed = kept.AtFirstLoad(min(s.exporterBeganAfter, lostUpTo)).Lose(0, lostUpTo)
		}
		f.startOver(missed, kept.SomeDeletes)
	case lostUpTo == 0 && !s.awaits:
		s.record = kept.Record{}
	case lostUpTo > s.record.AsOf:
		if s.record.AsOf == 0 { // the store lacks no row, so it has needed no record of a delete so far
			s.record.Deletes = kept.AllDeletes
		}
		s.record.Missed = s.record.Lose(max(s.record.AsOf, s.settled), lostUpTo)
	}
	if s.skipped && f.watch != nil { // a first watch starts over
		s.record.Skipped, s.skipped = lostUpTo != 0, false
	}
}

// missedRecord returns the value of layout.MetaMissed.
func (f *Follower) missedRecord(cursor kv.Cursor) string {
	f.noteMissed()
	f.planDeletes(cursor)
	if f.m.LostUpTo() == 0 && !f.fill.awaits {
		return ""
	}
	f.fill.record.Log = f.LogCreated()
	return string(f.fill.record.Bytes())
}

// isFilling returns Status.Filling.
func (f *Follower) isFilling() bool {
	if f.fill.awaits || f.fill.releasing {
		return true
	}
	isUntried := f.cfg.HasPeers && f.m.LostUpTo() > f.fill.triedTo
	return isUntried && f.keepsRowsAt(kv.Cursor{SeenEvicting: f.m.SeenEvicting()})
}

// SetLack records why a new store can't be released. nil ends that.
func (f *Follower) SetLack(why error) {
	if why == nil {
		f.fill.lack.Store(nil)
		return
	}
	f.fill.lack.Store(&why)
	f.WakeWaits()
}

// Lack returns what SetLack has recorded.
func (f *Follower) Lack() error {
	if why := f.fill.lack.Load(); why != nil {
		return *why
	}
	return nil
}

// RuleOutEarlierEviction records whether the peers and the markers have told a new store of no eviction.
func (f *Follower) RuleOutEarlierEviction(isRuledOut bool) { f.fill.neverEvicted.Store(isRuledOut) }

// MayLearnOfEviction reports whether the peers may yet say that the log has evicted rows under earlier settings.
func (f *Follower) MayLearnOfEviction() bool {
	return f.Status().AwaitsRows && !f.fill.neverEvicted.Load()
}

// AwaitFill waits until the peers have been asked for all that the store has missed so far. It fails like WaitSettled,
// or with Lack.
func (f *Follower) AwaitFill(ctx context.Context) error {
	lostUpTo := f.Status().lostUpTo
	return f.WaitFor(ctx, 0, func(s *Status) (bool, error) {
		return !s.Filling || (!s.AwaitsRows && s.triedTo >= lostUpTo), f.Lack()
	})
}

// ErrInterrupted means that the watch has ended or the store's rows were replaced during an Attempt.
var ErrInterrupted = errors.New("the watch has ended")

// inLoop is an event that runs a function.
type inLoop func() machine.Input

func (e inLoop) handle(*Follower) machine.Input { return e() }

// Attempt is one attempt to get from the peers what the store has missed. It is for one goroutine.
type Attempt struct {
	f     *Follower
	epoch uint64
	// AsOf is the last revision that the attempt is about. After Settle, the fold has applied it.
	AsOf uint64
	// Record is what the store has missed, as of the last call.
	kept.Record
	declined kept.Revisions
	// AwaitsRows is that of Status, and PurgeSeen that of layout.Facts, if a peer can end it.
	AwaitsRows bool
	PurgeSeen  uint64
	// SawPurge is true if it is layout.AnyRevision, which only an operator or the rows of a new confirmation end.
	SawPurge     bool
	confirmation layout.Confirmation
}

// BeginAttempt needs a fold whose Status.Loaded is true.
func (f *Follower) BeginAttempt(ctx context.Context) (*Attempt, error) {
	confirmation, err := layout.ConfirmationOf(f.cfg.Store)
	if err != nil {
		return nil, err
	}
	a := &Attempt{f: f, confirmation: confirmation, PurgeSeen: f.log.purgeSeen.get()}
	if a.PurgeSeen == layout.AnyRevision {
		a.PurgeSeen, a.SawPurge = 0, true
	}
	err = a.change(ctx, true, func() machine.Input {
		a.epoch, a.AwaitsRows = f.fill.epoch, f.fill.awaits
		a.AsOf = max(f.fill.record.AsOf, a.PurgeSeen)
		if a.AsOf == 0 {
			a.AsOf = f.m.Committed().Revision()
		}
		return nil
	})
	return a, err
}

// Settle waits until the fold has all that the log holds of the revisions in doubt. Call it before judging any row.
func (a *Attempt) Settle(ctx context.Context) error {
	missedTo := max(a.Record.AsOf, a.PurgeSeen)
	return a.f.settleOnWatch(ctx, min(missedTo, a.f.Status().Head)) // a doubt about an empty log ends at revision 1
}

// settleOnWatch is WaitSettled, but ends with the watch. The cursor would not do: it may have passed a write whose
// successor has yet to arrive, and the store would then count that write as received. But a mirror that is cut off
// settles nothing, and has no successor to deliver.
func (f *Follower) settleOnWatch(ctx context.Context, revision uint64) error {
	return f.WaitFor(ctx, revision, func(s *Status) (bool, error) {
		if s.watch == nil {
			return false, ErrInterrupted
		}
		var isCutOff bool
		if s.whole != nil {
			_, isCutOff = s.whole.Origin()
		}
		return s.Settled >= revision || (isCutOff && s.Cursor.Revision() >= revision), nil
	})
}

// isVoid reports whether the attempt may change nothing now. It belongs to the loop.
func (a *Attempt) isVoid() bool {
	return a.f.watch == nil || a.f.draft.logChanged || a.epoch != a.f.fill.epoch
}

// change calls do in the loop, and waits for that. do returns an input for the machine, or nil.
func (a *Attempt) change(ctx context.Context, isFirst bool, do func() machine.Input) error {
	f, done := a.f, make(chan error, 1)
	step := inLoop(func() machine.Input {
		f.noteMissed()
		if !isFirst && a.isVoid() {
			done <- ErrInterrupted
			return nil
		}
		in := do()
		a.Record, a.declined = f.fill.record, f.fill.declined
		done <- nil
		return in
	})

	select {
	case f.inbox <- step:
	case <-f.ctx.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-f.ctx.Done():
		return ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Refresh reads Record again.
func (a *Attempt) Refresh(ctx context.Context) error {
	return a.change(ctx, false, func() machine.Input { return nil })
}

// Narrow records that the log has evicted nothing after a revision, by a reading from after BeginAttempt.
func (a *Attempt) Narrow(ctx context.Context, evictedUpTo uint64) error {
	return a.change(ctx, false, func() machine.Input {
		if r := &a.f.fill.record; r.AsOf <= a.AsOf { // a later loss may be later than the reading too
			r.Missed = r.EvictedUpTo(evictedUpTo)
		}
		return nil
	})
}

// NoteEviction records that the log has evicted rows under earlier settings, which the store may lack.
func (a *Attempt) NoteEviction(ctx context.Context) error {
	return a.change(ctx, false, func() machine.Input {
		a.f.fill.wasBounded.Store(true)
		return machine.RetentionRead{Evicted: true, AuditReasons: kv.AuditListing, Head: a.AsOf}
	})
}

// Filled is that of kept.Missed, but allows for the rows that the store would decline again.
func (a *Attempt) Filled(scope, prefixes []string, theirs kept.Missed, asOf uint64) kept.Missed {
	return a.Missed.Filled(scope, prefixes, theirs.Declined(a.declined, prefixes, asOf), asOf)
}

// IsCurrent reports whether the store has missed nothing since the attempt began, as of the last call.
func (a *Attempt) IsCurrent() bool { return a.Record.AsOf <= a.AsOf }

// End ends the pending audit if the store lacks nothing any more, and lets those go on who wait for the attempt. It
// releases a new store.
func (a *Attempt) End(ctx context.Context) error {
	f := a.f
	if err := a.change(ctx, false, func() machine.Input { return a.filled(false, a.otherReasons()) }); err != nil {
		return err
	}

	var mustCommit bool
	err := a.change(ctx, false, func() machine.Input {
		s := &f.fill
		mustCommit = s.awaits || f.m.LostUpTo() != layout.Doubt(f.draft.PendingAudit)
		s.awaits, s.record.Shown, s.releasing = false, false, mustCommit
		if !mustCommit {
			s.triedTo = max(s.triedTo, a.AsOf)
			f.checkHydrated()
		}
		return nil
	})
	if err != nil || !mustCommit {
		return err
	}

	f.SetLack(nil)
	err = a.commit(ctx, &pageChanges{})
	if a.AwaitsRows && err == nil {
		_ = os.Remove(f.lackPath()) // most stores have none
	}
	f.post(inLoop(func() machine.Input {
		s := &f.fill
		s.releasing, s.awaits = false, a.AwaitsRows && err != nil
		if err == nil && a.epoch == s.epoch {
			s.triedTo = max(s.triedTo, a.AsOf)
		}
		f.checkHydrated()
		return nil
	}))
	return err
}

// otherReasons returns the reasons for the pending audit that are not about evicted updates. It belongs to the loop.
func (a *Attempt) otherReasons() kv.AuditReason {
	return a.f.draft.PendingAudit.Why &^ kv.AuditListing
}

// filled returns the machine's input for the present record. It belongs to the loop.
func (a *Attempt) filled(checked bool, inherited kv.AuditReason) machine.Input {
	f := a.f
	lostUpTo := f.m.LostUpTo()
	if lostUpTo > a.AsOf || (lostUpTo == 0 && !checked) {
		return nil
	}
	if checked && f.m.Doubts().UnmarkedTo != 0 { // it would mark the rows that the peer has just confirmed
		f.endAudit()
	}

	// An audit's marks that are on their way to the store count too, or the node would be ready just before them.
	hasMarks := f.fill.isMarking() || f.notes.unconfirmed.Load() != 0
	whole := f.fill.record.UpTo(kept.PrefixesOf(f.cfg.Scope)) == 0 && !hasMarks
	if whole {
		f.audits.loadDoubt = 0
	}
	return machine.Filled{AsOf: a.AsOf, Checked: checked, Whole: whole, Inherited: inherited}
}
