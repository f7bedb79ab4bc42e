package fold

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/row/derive"
	"github.com/typedfold/fold/runtime/store"
)

// valuelessRows are the rows of a projected table on which the function of a derived value has failed. They stay in the table,
// because later records read them. The failures are not stored, so the store still depends on the stream alone.
type valuelessRows struct {
	mu    sync.Mutex
	byKey map[string]*Rejection
}

// set sets the failure of a key, or removes it if rej is nil. It returns the change of the number of failures.
func (v *valuelessRows) set(key string, rej *Rejection) int64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	before := len(v.byKey)
	if rej == nil {
		delete(v.byKey, key)
	} else {
		v.byKey[key] = rej
	}
	return int64(len(v.byKey) - before)
}

// sorted returns the failures in key order. v may be nil.
func (v *valuelessRows) sorted() []*Rejection {
	if v == nil {
		return nil
	}
	v.mu.Lock()
	all := slices.Collect(maps.Values(v.byKey))
	v.mu.Unlock()
	var x, y []byte
	slices.SortFunc(all, func(a, b *Rejection) int {
		x, y = store.AppendKey(x[:0], store.SpaceData, a.Key), store.AppendKey(y[:0], store.SpaceData, b.Key)
		return bytes.Compare(x, y)
	})
	return all
}

// setValueless records the failure of a projected row, or that it has none.
func (k *tableSink) setValueless(t *table, key string, rej *Rejection) {
	t.rejectedKeys.Add(t.valueless.set(key, rej))
	if rej != nil {
		k.reportRejection(t, rej)
	}
}

// publishValueless records the failures among a table's committed events, if it is projected.
func (k *tableSink) publishValueless(t *table, batches []*follower.Batch) {
	if t.valueless == nil {
		return
	}
	for u, e := range t.events(batches) {
		k.setValueless(t, u.Key, e.failure())
	}
}

// deriveProjected fills the residents of a projected table that has derived values.
func (k *tableSink) deriveProjected(ctx context.Context, t *table) error {
	type storedRow struct {
		key      string
		revision uint64
		message  proto.Message
	}
	var stored []storedRow
	t.store, t.valueless = k.store, &valuelessRows{byKey: map[string]*Rejection{}}
	err := t.eachStored(ctx, func(r *reader) {
		key, _ := t.keyText(r.key) // r.key was parsed from it
		stored = append(stored, storedRow{key, r.seq, r.value.(proto.Message)})
	})
	if err != nil {
		return err
	}
	rows := make([]*derivedRow, len(stored))
	err = derive.Each(ctx, len(stored), func(i int) {
		rows[i] = t.derive(stored[i].key, stored[i].revision, stored[i].message)
		k.timers.Worker.Restart()
	})
	if err != nil {
		return err
	}
	key := t.newKey()
	for i, row := range rows {
		if err := t.parseKey(stored[i].key, key); err != nil {
			return err
		}
		if row.failure != nil {
			t.failedAtStart.Store(true)
		}
		t.setResident(key, row)
		k.setValueless(t, stored[i].key, row.failure)
	}
	return nil
}
