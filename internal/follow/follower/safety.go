package follower

import (
	"math"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file tells the keeper of the safety copy about each commit.

// safetyState is what the commits remember for that.
type safetyState struct {
	// auditEnded is true if the store is known to have no trace of a pending audit.
	auditEnded bool
	// recording is the confirmation that the commit in progress records, or nil.
	recording *layout.Confirmation
	// gapOpenedAt is Batch.OpenedAt of the last watch that has skipped a revision.
	gapOpenedAt uint64
}

// Safety returns the keeper of the store's safety copy, or nil.
func (f *Follower) Safety() *safety.Keeper { return f.cfg.Safety }

// Safety lets a repair ask for a safety copy.
func (in injector) Safety() *safety.Keeper { return in.f.Safety() }

// IsCaughtUp reports whether the store has caught up with the log that the bucket has now.
func (f *Follower) IsCaughtUp() bool {
	s := f.Status()
	return s.Phase == machine.PhaseWatching && s.watch != nil && !s.CatchingUp && !s.logChanged && s.Err == nil
}

// appendSafety appends the ops that keep layout.ConfirmationOf true after a commit. If the commit purges a value, it
// first removes the safety copy.
func (f *Follower) appendSafety(ops []store.Op, flush machine.Flush) (_ []store.Op, err error) {
	k := f.cfg.Safety
	if k != nil && k.HasCopy() {
		if err := f.reportPurges(k); err != nil {
			return ops, err
		}
	}

	if k != nil {
		if f.safety.recording = k.Unrecorded(); f.safety.recording != nil {
			ops = append(ops, f.safety.recording.Op())
		}
	}
	if !flush.Cursor.SeenEvicting { // only such a log has confirmations
		return ops, nil
	}

	if leavesLog := flush.Cursor.Revision() < f.cfg.Store.Cursor().Revision(); leavesLog {
		ops = append(ops, layout.Confirmation{}.Op())
	}
	if flush.PendingAudit.Why == 0 && !f.safety.auditEnded {
		return layout.AppendAuditEnd(ops, f.cfg.Store)
	}
	return ops, nil
}

// safetyCommitted follows a commit with the ops of appendSafety.
func (f *Follower) safetyCommitted(flush machine.Flush) {
	f.safety.auditEnded = flush.Cursor.SeenEvicting && flush.PendingAudit.Why == 0
	if c := f.safety.recording; c != nil {
		f.cfg.Safety.Recorded(c)
	}
}

// reportPurges tells k of the latest purge in the flush, and of the latest change that may hide one.
func (f *Follower) reportPurges(k *safety.Keeper) error {
	var certain, possible int64
	previous := f.cfg.Store.Cursor().Revision()
	for _, b := range f.flush.batches {
		for i := range b.Updates {
			u := &b.Updates[i]
			if !b.Injected() {
				if u.Version.Seq() > previous+1 {
					f.safety.gapOpenedAt = b.OpenedAt
				}
				previous = u.Version.Seq()
			}

			written := u.UnixNano
			if written == 0 {
				written = math.MaxInt64
			}

			switch isPurge, mayHidePurge, err := f.judgePurge(b, u); {
			case err != nil:
				return err
			case isPurge:
				certain = max(certain, written)
			case mayHidePurge:
				possible = max(possible, written)
			}
		}
	}

	if certain != 0 {
		k.Purged(certain)
	}
	if possible != 0 {
		k.MayHavePurged(possible)
	}
	return nil
}

// judgePurge reports whether an update is a purge. If not, it may hide the purge of a secret: a repair can't tell a
// purge from a delete, and a write removes the marker of a purge that a node has missed while it was away.
func (f *Follower) judgePurge(b *Batch, u *kv.Update) (isPurge, mayHidePurge bool, _ error) {
	if u.Op == kv.OpPurge && u.Reason == kv.ReasonUser {
		return true, false, nil
	}

	removedByRepair := b.Corrects() && u.Op == kv.OpDelete
	followsGap := !b.Injected() && f.safety.gapOpenedAt == b.OpenedAt && u.Version.Seq() <= b.OpenedAt
	isSecret := (removedByRepair || followsGap) && f.cfg.IsSecret != nil && f.cfg.IsSecret(u.Key)
	if u.Op != kv.OpPurge && !isSecret {
		return false, false, nil
	}

	// A session's row goes in any of these ways when the session ends.
	row, hasRow, err := store.RowHeader(f.cfg.Store, u.Key)
	ofSession := f.cfg.Tables.OfSession
	if err != nil || !hasRow || row.Version == u.Version || (ofSession != nil && ofSession(u.Key)) {
		return false, false, err
	}
	return u.Op == kv.OpPurge, u.Op != kv.OpPurge, nil
}
