package fold

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// rejectedUpdate is a rejected put of a batch.
type rejectedUpdate struct {
	at    int32
	table *table
	rej   *Rejection
}

// rejectedKeys maintains the stored rejections, and counts the keys that have one. While there are none, an accepted
// update needs no lookup.
type rejectedKeys struct {
	n       atomic.Uint64
	tableOf func(key string) *table
	lookup  layout.Lookup
	// The changes of the commit in progress.
	delta  int64
	deltas map[*table]int64
}

func (r *rejectedKeys) load(ctx context.Context, g store.Getter, tableOf func(string) *table) error {
	n, _, err := rowcodec.LoadCounter(g, rowcodec.MetaRejected)
	r.n.Store(n)
	r.tableOf, r.deltas = tableOf, map[*table]int64{}
	if err != nil || n == 0 {
		return err
	}
	return store.Each(ctx, g, store.WithPrefix(layout.RejectionPrefix("")), func(it store.Iterator) (bool, error) {
		if t := tableOf(store.NATSKey(it.Key())); t != nil {
			t.rejectedKeys.Add(1)
		}
		return true, nil
	})
}

// add counts a change of the commit in progress. t is nil for a key of no table.
func (r *rejectedKeys) add(t *table, n int64) {
	r.delta += n
	if t != nil {
		r.deltas[t] += n
	}
}

func (r *rejectedKeys) applied() {
	r.n.Add(uint64(r.delta))
	for t, n := range r.deltas {
		t.rejectedKeys.Add(n)
	}
}

// appendOps appends the ops that store the rejection of each key whose newest value is rejected, and returns those keys by
// table. For any other key in the batches, even one of no table, the ops remove an earlier rejection.
func (r *rejectedKeys) appendOps(ops []store.Op, g store.Getter, batches []*follower.Batch) ([]store.Op, map[*table][]string, error) {
	r.delta = 0
	clear(r.deltas)
	stored := r.n.Load()
	if stored == 0 && !slices.ContainsFunc(batches, func(b *follower.Batch) bool { return len(parsedOf(b).rejected) > 0 }) {
		return ops, nil, nil
	}
	byTable := map[*table][]string{}
	for key, x := range newestUpdates(batches) {
		had := false
		if stored > 0 {
			var err error
			if had, err = r.lookup.IsRejected(g, key); err != nil {
				return ops, nil, err
			}
		}
		if had {
			r.add(r.tableOf(key), -1)
		}
		if x != nil {
			value, err := x.rej.AppendBinary(nil)
			if err != nil {
				return ops, nil, err
			}
			r.add(x.table, 1)
			ops = append(ops, layout.RejectionOp(key, value))
			byTable[x.table] = append(byTable[x.table], key)
		} else if had {
			ops = layout.AppendClear(ops, key)
		}
	}
	return append(ops, rowcodec.SetCounter(rowcodec.MetaRejected, stored+uint64(r.delta))), byTable, nil
}

// newestUpdates yields each key whose record the batches replace or remove, with the rejection of its last update or nil.
func newestUpdates(batches []*follower.Batch) iter.Seq2[string, *rejectedUpdate] {
	return func(yield func(string, *rejectedUpdate) bool) {
		seen := map[string]bool{}
		for _, b := range slices.Backward(batches) {
			rejected := parsedOf(b).rejected
			for i := len(b.Updates) - 1; i >= 0; i-- {
				var x *rejectedUpdate
				if last := len(rejected) - 1; last >= 0 && int(rejected[last].at) == i {
					x, rejected = &rejected[last], rejected[:last]
				}
				if u := &b.Updates[i]; u.Op != OpAgedOut && !seen[u.Key] {
					seen[u.Key] = true
					if !yield(u.Key, x) {
						return
					}
				}
			}
		}
	}
}

// acceptedOp returns the op that stores the row which reads return while the key's newest value is rejected.
func acceptedOp(c *rowcodec.RowChange) store.Op {
	if !c.After.Exists {
		return layout.AcceptedOp(c.Key, nil)
	}
	return layout.AcceptedOp(c.Key, store.AppendRecord(nil, rowcodec.PutOf(c.Key, &c.After.Record)))
}
