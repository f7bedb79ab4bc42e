package repair

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps old markers out of a listing's sorter. A bucket may have a thousand of them for each row, and a fold
// in memory has no disk to sort on.
//
// A marker whose key has no row in the fold changes no row, so it matters only to the count of keys that makes a
// listing plausible. If its key is written during the listing, that adds one to the count, as a new key does.

// markerBatch is the number of markers that are looked up in one snapshot. No snapshot stays open while the listing
// waits for the server, since it would delay the erasure of purged values.
const markerBatch = 1024

// oldMarkers takes the delete, purge and age-out markers that were written before a listing began. It passes those
// whose key has a row on to the sorter, and counts the others.
type oldMarkers struct {
	fold Fold
	keys *sorter

	batch   []kv.KeyVersion
	counted uint64
}

// isOldMarker reports whether k is a marker at or below a revision.
func isOldMarker(k kv.KeyVersion, head uint64) bool {
	return k.Op != kv.OpPut && !k.Version.IsUnknown() && k.Version.Seq() <= head
}

func (m *oldMarkers) add(k kv.KeyVersion) error {
	m.batch = append(m.batch, k)
	if len(m.batch) < markerBatch {
		return nil
	}

	return m.flush()
}

// flush must also be called after the last add.
func (m *oldMarkers) flush() (err error) {
	if len(m.batch) == 0 {
		return nil
	}

	snap, err := m.fold.Snapshot()
	if err != nil {
		return fmt.Errorf("read the store: %w", err)
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	var key []byte
	var row store.Value
	for _, k := range m.batch {
		key = store.AppendKey(key[:0], store.SpaceData, k.Key)
		hasRow, err := snap.Get(key, &row)
		row.Release()
		if err != nil {
			return fmt.Errorf("read the store: %w", err)
		}

		if !hasRow {
			m.counted++
		} else if err := m.keys.add(k); err != nil {
			return err
		}
	}

	m.batch = m.batch[:0]
	return nil
}
