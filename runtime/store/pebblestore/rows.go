package pebblestore

import (
	"context"

	"github.com/typedfold/fold/runtime/store"
)

const (
	// preloadAfter is the number of rows that Get reads from Pebble before the store loads its other rows into the cache. A
	// scan loads a row in a tenth of the time of a Get, but a store that is hardly read should not take the memory.
	preloadAfter = 4096
	// preloadStep is the number of rows that one iterator loads. A row that is written while it is open is not cached.
	preloadStep = 256
)

func isRow(key []byte) bool { return len(key) > 0 && key[0] == byte(store.SpaceData) }

// Get fills v with the value of key.
func (s *Store) Get(key []byte, v *store.Value) (bool, error) {
	if s.rows == nil || !isRow(key) || s.closed.Load() {
		return get(s.db, &s.refs, key, v)
	}
	if s.rows.Get(key, v) {
		return true, nil
	}
	commits := s.rows.Commits()
	found, err := get(s.db, &s.refs, key, v)
	if found {
		s.rows.Add(commits, key, v.Bytes)
		if !s.hydrating.Load() && s.misses.Add(1) == preloadAfter {
			s.startPreload() // v keeps the store open meanwhile
		}
	}
	return found, err
}

// invalidate removes the rows that a batch writes from the cache.
func (s *Store) invalidate(b *store.Batch) {
	for i := range b.Updates {
		s.key = store.AppendKey(s.key[:0], store.SpaceData, b.Updates[i].Key)
		s.rows.Invalidate(s.key)
	}
	for i := range b.Ops {
		if key := b.Ops[i].Key; isRow(key) {
			s.rows.Invalidate(key)
		}
	}
}

// preload caches rows in key order while the cache has unused room. It ends at an error, which a Get of that row returns.
// Close waits for it, so it does not count as a reader.
func (s *Store) preload(ctx context.Context) {
	bounds := store.WithPrefix([]byte{byte(store.SpaceData)})
	for more := true; more && ctx.Err() == nil; {
		if used, size := s.share.memory.rows.Usage(); used >= size-size/8 {
			return
		}
		commits := s.rows.Commits()
		it, err := iter(s.db, new(refs), bounds)
		if err != nil {
			return
		}
		more = it.Next()
		for n := 0; more && n < preloadStep; n++ {
			if value, err := it.Value(); err == nil {
				s.rows.Add(commits, it.Key(), value)
			}
			more = it.Next()
		}
		if more {
			bounds.Lower = append([]byte(nil), it.Key()...)
		}
		_ = it.Close()
	}
}
