package follower

import (
	"context"
	"errors"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// This file ends a doubt on an operator's word.

// marksAtOnce is how many marks clearMarks removes in one commit.
const marksAtOnce = 4096

// Confirm declares the store's rows correct.
func (a *Attempt) Confirm(ctx context.Context) error {
	f := a.f
	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return err
	}
	confirmation, err := layout.NewConfirmation(snap)
	if err = errors.Join(err, snap.Close()); err != nil {
		return err
	}
	if err := a.clearMarks(ctx); err != nil {
		return err
	}

	err = a.change(ctx, false, func() machine.Input {
		if k := f.cfg.Safety; k != nil {
			k.Record(confirmation)
		}
		scope := kept.PrefixesOf(f.cfg.Scope)
		f.fill.record.Missed = f.fill.record.Filled(scope, scope, kept.Missed{}, a.AsOf)
		f.log.purgeSeen.clear(layout.AnyRevision)
		return a.filled(true, 0)
	})
	if err != nil {
		return err
	}
	return a.commit(ctx, &pageChanges{})
}

// Accept ends the report of the store's gaps, and its marks, unless a gap is later than a revision. The store keeps its
// record of the gaps. It reports whether anything has changed.
//
// toldUpTo is the part of upTo that an operator gave up while this node ran. Only that covers a purge, which has no
// revision of its own: a peer's word may be older than the purge.
func (a *Attempt) Accept(ctx context.Context, upTo, toldUpTo uint64) (isNew bool, _ error) {
	f, s := a.f, a.f.Status()
	hasMarks := (s.Unconfirmed > 0 || s.UnmarkedTo != 0) && a.AsOf <= upTo
	hasGaps := a.Record.AsOf != 0 && a.Accepted < upTo
	endsPurgeSeen := a.PurgeSeen != 0 && a.PurgeSeen <= upTo
	endsPurge := a.SawPurge && toldUpTo != 0 && s.PendingAudit.At <= toldUpTo
	if a.UpTo(kept.PrefixesOf(f.cfg.Scope)) > upTo || !(hasMarks || hasGaps || endsPurgeSeen || endsPurge) {
		return false, nil
	}

	// The record goes first, since it makes a later pass look for stale rows without the marks.
	err := a.change(ctx, false, func() machine.Input {
		r := &f.fill.record
		r.Accepted, r.Skipped = max(r.Accepted, upTo), false
		f.log.purgeSeen.clear(upTo)
		if endsPurge {
			f.log.purgeSeen.clear(layout.AnyRevision)
		}
		return nil
	})
	if err == nil && hasMarks {
		err = a.clearMarks(ctx)
	}
	if err != nil {
		return false, err
	}
	return true, a.commit(ctx, &pageChanges{})
}

// isAccepted reports whether an operator has accepted all that the store has missed. It belongs to the loop.
func (f *Follower) isAccepted() bool {
	r := &f.fill.record
	return r.Accepted != 0 && f.m.LostUpTo() <= r.AsOf && r.IsAccepted(kept.PrefixesOf(f.cfg.Scope))
}

// clearMarks confirms all rows, unless the store misses more meanwhile.
func (a *Attempt) clearMarks(ctx context.Context) error {
	f := a.f
	if err := a.change(ctx, false, func() machine.Input { return a.filled(true, a.otherReasons()) }); err != nil {
		return err
	}

	for more := true; more; {
		marks := &pageChanges{asOf: a.AsOf}
		all := store.WithPrefix([]byte{byte(store.SpaceUnconfirmed)})
		err := store.Each(ctx, f.cfg.Store, all, func(it store.Iterator) (bool, error) {
			confirmed := repair.Change{Key: store.NATSKey(it.Key()), Note: repair.NoteConfirmed}
			marks.changes = append(marks.changes, confirmed)
			return len(marks.changes) < marksAtOnce, nil
		})
		if err == nil {
			err = a.commit(ctx, marks)
		}
		if err != nil || marks.doubted {
			return errors.Join(err, ErrInterrupted)
		}
		more = len(marks.changes) == marksAtOnce
	}
	return nil
}
