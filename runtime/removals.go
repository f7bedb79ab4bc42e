package runtime

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file lets a removal reach a Reconcile that begins after it. Every node lists the keys that it removes, since it
// can't know whether it will be elected later. A new store lists the keys of the recent markers that it loads.

// appendRemovalOps appends the ops that maintain the table's list of removed keys.
func (k *tableSink) appendRemovalOps(ops []store.Op, t *table, batches []*follower.Batch) ([]store.Op, error) {
	var keys []string
	now := time.Now()
	earliest := now
	for _, b := range batches {
		events := t.partOf(b).events
		for i := range events {
			op, u := events[i].op, &b.Updates[events[i].at]
			if op == OpPut || !t.changesRow(op) || u.Rejected {
				continue
			}
			notBefore, isNews, err := k.dateRemoval(u, now)
			if err != nil {
				return ops, err
			}
			if !isNews {
				continue
			}
			keys = append(keys, u.Key)
			if notBefore.Before(earliest) {
				earliest = notBefore
			}
		}
	}
	return t.removals.AppendOps(ops, k.store, keys, earliest, now)
}

// dateRemoval returns the earliest time at which a key may have been deleted. isNews is true if the removal is recent,
// or removes a row that the store still has after a long absence.
func (k *tableSink) dateRemoval(u *kv.Update, now time.Time) (notBefore time.Time, isNews bool, _ error) {
	switch {
	case u.UnixNano == 0 && u.Reason == kv.ReasonRepair: // the delete has followed the row, at an unknown time
		row, hasRow, err := store.RowHeader(k.store, u.Key)
		if hasRow && row.UnixNano != 0 {
			return time.Unix(0, row.UnixNano), true, err
		}
		return now, true, err
	case u.UnixNano == 0:
		return now, true, nil
	case now.Sub(u.Time()) <= layout.RemovalsLast:
		return u.Time(), true, nil
	case k.stats.predates(u.Version.Seq()):
		return now, false, nil
	}
	_, hasRow, err := store.RowHeader(k.store, u.Key)
	return u.Time(), hasRow, err
}

// listUnserved adds the keys that have no row, but may have a resource. It reads the rejected keys first, so that one
// which is deleted meanwhile is among the removed ones.
func (r *reconciler) listUnserved(ctx context.Context, q *reconcile.Queue) error {
	t := r.t
	s, err := t.live()
	if err != nil {
		return err
	}

	rejected := store.WithPrefix(layout.RejectionPrefix(t.Schema.Prefix()))
	err = store.Each(ctx, s, rejected, func(it store.Iterator) (bool, error) {
		if key := store.NATSKey(it.Key()); t.owns(key) {
			q.ListRejected(key)
		}
		return true, nil
	})
	if err != nil {
		return err
	}

	parsed := t.newKey()
	return t.removals.Each(ctx, t.store, time.Now(), func(key string) error {
		if !t.owns(key) || t.parseKey(key, parsed) != nil { // an earlier schema has listed it
			return nil
		}
		_, isBack, err := store.RowHeader(s, key) // also with a rejected value, whose resource must stay
		if !isBack && err == nil {
			q.ListRemoved(key)
		}
		return err
	})
}
