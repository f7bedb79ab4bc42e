package peers

import (
	"context"
	"errors"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file ends a doubt that all nodes have. An operator serves a copy of one node's store from which
// the doubt was removed. To the nodes that is a peer which missed nothing, so they take its rows.

// Doubt is what a store records about the updates that it may have missed.
type Doubt struct {
	// UpTo is the last revision that the store may have missed, or 0. It has missed none up to After.
	After, UpTo uint64
	// Unconfirmed counts the rows that are marked. Unmarked is true if an audit has yet to mark others.
	Unconfirmed uint64
	Unmarked    bool
}

// DoubtOf returns the doubt of a store that nobody writes.
func DoubtOf(s store.Store) (Doubt, error) {
	facts, err := layout.FactsOf(s)
	if err != nil {
		return Doubt{}, err
	}

	d := Doubt{UpTo: max(facts.Audit.At, facts.UnmarkedTo, layout.Doubt(facts.Audit)), Unmarked: facts.UnmarkedTo != 0}
	if d.After, err = layout.CompleteTo(s); err != nil {
		return Doubt{}, err
	}
	if d.After >= d.UpTo {
		d.After = 0
	}

	d.Unconfirmed, err = store.CountUnconfirmed(s)
	return d, err
}

// marksAtOnce is how many marks ClearDoubt removes in one commit.
const marksAtOnce = 10_000

// ClearDoubt removes the pending audit and the marks of unconfirmed rows from a copy of a store. It changes no row.
// It records the confirmation, so that a node keeps a safety copy before it takes these rows.
//
// If the store's cursor has expired, a better store may exist. So the copy keeps its record of what it has missed, and
// only accepts that, with all that follows its cursor up to the revision staleTo. Otherwise staleTo is 0.
func ClearDoubt(ctx context.Context, s store.Store, staleTo uint64) (err error) {
	snap, err := s.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	var batch store.Batch
	marks := store.WithPrefix([]byte{byte(store.SpaceUnconfirmed)})
	err = store.Each(ctx, snap, marks, func(it store.Iterator) (bool, error) {
		batch.Ops = append(batch.Ops, store.Op{Key: append([]byte{}, it.Key()...), Delete: true})
		if len(batch.Ops) < marksAtOnce {
			return true, nil
		}

		err := s.Apply(ctx, &batch, s.Cursor())
		batch.Ops = batch.Ops[:0]
		return true, err
	})
	if err != nil {
		return err
	}

	doubts := []string{
		store.MetaPendingAudit, store.MetaUnmarked, layout.MetaLoadDoubt, layout.MetaPurgeSeen, layout.MetaMissed,
	}
	for _, name := range doubts {
		batch.Ops = append(batch.Ops, store.Op{Key: store.MetaKey(name), Delete: true})
	}

	ops, err := confirmingOps(snap, staleTo)
	if err != nil {
		return err
	}
	batch.Ops = append(batch.Ops, ops...)
	return s.Apply(ctx, &batch, s.Cursor())
}

func confirmingOps(snap store.Snapshot, staleTo uint64) ([]store.Op, error) {
	if staleTo == 0 {
		confirmation, err := layout.NewConfirmation(snap)
		return []store.Op{confirmation.Op()}, err
	}

	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err != nil {
		return nil, err
	}
	record, err := kept.ReadRecord(snap, facts)
	record.Missed = record.Lose(facts.Settled, staleTo)
	record.Accepted, record.Skipped, record.Deletes = staleTo, false, kept.NoDeletes
	record.Before, record.Parts = 0, nil // like an artifact it ends a new node's wait, whenever it began
	pending := kv.PendingAudit{}.Add(kv.AuditListing, staleTo)
	return []store.Op{
		{Key: store.MetaKey(layout.MetaMissed), Value: record.Bytes()},
		{Key: store.MetaKey(store.MetaPendingAudit), Value: pending.AppendBytes(nil)},
	}, err
}
