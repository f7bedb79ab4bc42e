package follower

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps the record of deletes that package kept describes.

// deleteRecord is the state of that record.
type deleteRecord struct {
	// count is the number of keys in the store's record.
	count atomic.Int64
	// epoch changes whenever those become void. storedEpoch is its value at the last commit.
	epoch, storedEpoch uint64

	// These are for the commit in progress. delta is what it adds to count.
	plannedEpoch uint64
	adds         bool
	delta        int64
}

func (d *deleteRecord) clears() bool { return d.plannedEpoch != d.storedEpoch && d.count.Load() > 0 }

func (d *deleteRecord) committed() {
	d.count.Add(d.delta)
	d.storedEpoch = d.plannedEpoch
}

func (f *Follower) countDeletes() error {
	return kept.EachDeleted(context.Background(), f.cfg.Store, "", func(string, uint64) bool {
		f.deleted.count.Add(1)
		return true
	})
}

// planDeletes decides what the next commit does to the record, and notes that in what the store has missed.
func (f *Follower) planDeletes(cursor kv.Cursor) {
	d, missed := &f.deleted, &f.fill.record.Missed
	isNeeded := f.cfg.HasPeers && f.m.LostUpTo() != 0 && f.keepsRowsAt(cursor)
	if !isNeeded || missed.Deletes == kept.NoDeletes {
		d.epoch++
	}
	d.plannedEpoch = d.epoch
	d.adds = isNeeded && (d.clears() || d.count.Load() < kept.MaxDeletes)

	switch {
	case !isNeeded:
		missed.Deletes = kept.NoDeletes
	case !d.adds, missed.Deletes != kept.AllDeletes, slices.ContainsFunc(f.flush.batches, hasRangeMarker):
		missed.Deletes = kept.SomeDeletes
	}
}

// hasRangeMarker reports whether a batch shows deletes without their keys.
func hasRangeMarker(b *Batch) bool {
	for i := range b.Updates {
		if _, isMarker := erase.RangeOf(&b.Updates[i]); isMarker {
			return true
		}
	}
	return false
}

// appendDeletes appends the ops that planDeletes has decided on.
func (f *Follower) appendDeletes(ops []store.Op) (_ []store.Op, err error) {
	d := &f.deleted
	d.delta = 0
	if d.clears() {
		d.delta = -d.count.Load()
		err = kept.EachDeleted(f.ctx, f.cfg.Store, "", func(hash string, _ uint64) bool {
			ops = append(ops, kept.DeletedOp(hash, 0))
			return true
		})
	}
	if !d.adds || err != nil {
		return ops, err
	}

	for hash, revision := range f.deletesInFlush() {
		var recorded uint64
		if !d.clears() {
			if recorded, err = kept.DeletedAt(f.cfg.Store, hash); err != nil {
				return ops, err
			}
		}
		if recorded == 0 {
			d.delta++
		}
		if revision > recorded {
			ops = append(ops, kept.DeletedOp(hash, revision))
		}
	}
	return ops, nil
}

// deletesInFlush returns those that the watch has delivered, or a peer has sent.
func (f *Follower) deletesInFlush() map[string]uint64 {
	deletes := map[string]uint64{}
	if page := f.pageInFlush(); page != nil {
		maps.Copy(deletes, page.deleted)
	}
	for _, b := range f.flush.batches {
		for i := range b.Updates {
			u := &b.Updates[i]
			if kept.Ends(u) && !b.Injected() && u.Version.Seq() != 0 && f.StoresRow(u.Key) {
				deletes[kept.HashOf(u.Key)] = u.Version.Seq()
			}
		}
	}
	return deletes
}
