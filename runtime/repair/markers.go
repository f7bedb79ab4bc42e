package repair

import (
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps old markers out of a listing's sorter. A bucket may have a thousand of them for each row, and a fold
// in memory has no disk to sort on.
//
// A marker whose key has no row in the fold changes no row, so it matters only to the count of keys that makes a
// listing plausible. A plain counter would count a key twice if it is written again during the listing, and that could
// hide a key that the listing lacks. So a hash of each key is kept. A collision lowers the count, which at worst
// discards the listing.

// markerBatch is the number of markers that are looked up in one snapshot. No snapshot stays open while the listing
// waits for the server, since it would delay the erasure of purged values.
const markerBatch = 1024

// oldMarkers takes the delete, purge and age-out markers that were written before a listing began. It passes those
// whose key has a row on to the sorter, and counts the others.
type oldMarkers struct {
	fold Fold
	keys *sorter

	batch  []kv.KeyVersion
	seed   maphash.Seed
	hashes []uint64 // of the counted keys, in ordered form; sorted and distinct after finish
	// repeated is the number of counted keys that the sorter has too.
	repeated uint64
}

func newOldMarkers(fold Fold, keys *sorter) *oldMarkers {
	return &oldMarkers{fold: fold, keys: keys, seed: maphash.MakeSeed()}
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

func (m *oldMarkers) flush() (err error) {
	if len(m.batch) == 0 {
		return nil
	}

	snap, err := m.fold.Snapshot()
	if err != nil {
		return fmt.Errorf("read the fold: %w", err)
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	var key []byte
	var row store.Value
	for _, k := range m.batch {
		key = store.AppendKey(key[:0], store.SpaceData, k.Key)
		hasRow, err := snap.Get(key, &row)
		row.Release()
		if err != nil {
			return fmt.Errorf("read the fold: %w", err)
		}

		if !hasRow {
			m.hashes = append(m.hashes, maphash.Bytes(m.seed, key[1:]))
		} else if err := m.keys.add(k); err != nil {
			return err
		}
	}

	m.batch = m.batch[:0]
	return nil
}

// finish must be called after the last add.
func (m *oldMarkers) finish() error {
	if err := m.flush(); err != nil {
		return err
	}

	slices.Sort(m.hashes)
	m.hashes = slices.Compact(m.hashes)
	return nil
}

// next advances the sorter's keys, and notes whether the new key is among the counted ones.
func (m *oldMarkers) next(keys *sortedKeys) bool {
	if !keys.next() {
		return false
	}

	if _, found := slices.BinarySearch(m.hashes, maphash.Bytes(m.seed, keys.key)); found {
		m.repeated++
	}
	return true
}

// count returns the number of counted keys that the sorter lacks. It is an upper bound until next has returned false.
func (m *oldMarkers) count() uint64 {
	counted := uint64(len(m.hashes))
	return counted - min(counted, m.repeated)
}
