package pebblestore

import "github.com/typedfold/fold/runtime/store"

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
		s.opts.Memory.missed()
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
