package pebblestore

import (
	"bytes"
	"errors"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/store/blockmap"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Iter opens an iterator over the store as it is now.
func (s *Store) Iter(o store.IterOptions) (store.Iterator, error) {
	if s.inMemory != nil {
		return s.iterInMemory(s.inMemory.View(), o)
	}
	return s.iter(s.db, o)
}

// Snapshot returns a view of the current state.
func (s *Store) Snapshot() (store.Snapshot, error) {
	if err := s.refs.acquire(); err != nil {
		return nil, err
	}
	if s.inMemory != nil {
		view := s.inMemory.View()
		snap := &Snapshot{store: s, cursor: view.Cursor()}
		snap.view.Store(view)
		return snap, nil
	}

	if shared := s.snapshots.reuse(); shared != nil {
		return s.snapshotOf(shared), nil
	}

	s.mu.Lock()
	at := s.applied
	s.mu.Unlock()

	snap := s.snapshotOf(s.snapshots.open(s.db, at))

	var err error
	if s.snapshots.current(snap.snap) { // so it has no later batch
		err = s.snapshots.share(snap.snap)
	} else {
		snap.cursor, _, err = readCursor(snap.snap.Snapshot)
	}

	if err != nil {
		return nil, errors.Join(err, snap.Close())
	}

	return snap, nil
}

// snapshotOf returns a Snapshot that takes over the caller's reference.
func (s *Store) snapshotOf(counted *countedSnapshot) *Snapshot {
	snap := &Snapshot{snap: counted, store: s, n: counted.at.n, cursor: counted.at.cursor}
	snap.groupHolder = capability.HoldGroups(snap, (*snapshotGroups)(snap))

	return snap
}

// Snapshot is a point-in-time view of a Store.
type Snapshot struct {
	snap   *countedSnapshot
	store  *Store
	n      uint64 // it has at least the batches up to this one
	cursor kv.Cursor
	closed atomic.Bool
	// view takes the place of snap in a store in memory. Close clears it after it has set closed.
	view atomic.Pointer[blockmap.View]
	groupHolder
}

// Get fills v with the value of key in the snapshot.
func (s *Snapshot) Get(key []byte, v *store.Value) (bool, error) {
	if view := s.view.Load(); view != nil {
		return view.Get(key, v)
	}
	if s.closed.Load() {
		return false, store.ErrClosed
	}
	if found, ok := s.store.rows.Get(key, s.n, v); ok {
		return found, nil
	}
	return s.store.get(s.snap.Snapshot, key, v)
}

// Iter opens an iterator over the view.
func (s *Snapshot) Iter(o store.IterOptions) (store.Iterator, error) {
	if view := s.view.Load(); view != nil {
		return s.store.iterInMemory(view, o)
	}
	if s.closed.Load() {
		return nil, store.ErrClosed
	}
	return s.store.iter(s.snap.Snapshot, o)
}

// Cursor returns the cursor at which the snapshot was taken.
func (s *Snapshot) Cursor() kv.Cursor { return s.cursor }

// Close releases the snapshot. Further calls do nothing.
func (s *Snapshot) Close() error {
	if s.closed.Swap(true) {
		return nil
	}
	defer s.store.refs.release()
	if s.view.Swap(nil) != nil {
		return nil
	}
	return s.store.snapshots.close(s.snap)
}

// get reads from Pebble. It uses an iterator because Pebble's Get ignores the filters of the last level.
func (s *Store) get(r pebble.Reader, key []byte, v *store.Value) (bool, error) {
	if err := s.refs.acquire(); err != nil {
		return false, err
	}
	it, err := r.NewIter(&pebble.IterOptions{UseL6Filters: s.filtersFit.Load()})
	if err == nil {
		if it.SeekPrefixGE(key) { // a key is its own prefix
			if b, err := it.ValueAndErr(); err == nil {
				v.Hold(b, hold(&s.refs, it))
				return true, nil
			}
		}
		err = it.Close() // returns the error of the read
	}
	s.refs.release()
	if err != nil {
		return false, readError("get", err)
	}
	return false, nil
}

func (s *Store) iter(r pebble.Reader, o store.IterOptions) (store.Iterator, error) {
	if err := s.refs.acquire(); err != nil {
		return nil, err
	}
	if bytes.Compare(o.Lower, firstSpaceKey) < 0 {
		o.Lower = firstSpaceKey
	}
	i := &iterator{store: s, options: o}
	options := pebble.IterOptions{LowerBound: o.Lower, UpperBound: o.Upper}
	if o.Reverse {
		options.SkipPoint = i.nearest.visit
	}
	it, err := r.NewIter(&options)
	if err != nil {
		s.refs.release()
		return nil, readError("iter", err)
	}
	i.it = it
	return i, nil
}

// iterator iterates in key order over a fixed view. It is not safe for concurrent use.
type iterator struct {
	it      *pebble.Iterator
	store   *Store // nil after Close
	options store.IterOptions
	seek    []byte
	nearest nearest
	started bool
	// inMemory takes the place of it in a store in memory.
	inMemory store.Iterator
}

// Next moves to the next key, or the first key on the first call.
func (i *iterator) Next() bool {
	if i.inMemory != nil {
		return i.inMemory.Next()
	}
	started := i.started
	i.started = true
	switch {
	case i.options.Reverse && started:
		return i.it.Prev()
	case i.options.Reverse:
		return i.it.Last()
	case started:
		return i.it.Next()
	}
	return i.it.First()
}

// SeekTo moves to the first key at or past k in the iteration's direction.
func (i *iterator) SeekTo(k []byte) bool {
	if i.inMemory != nil {
		return i.inMemory.SeekTo(k)
	}
	i.started = true
	if !i.options.Reverse {
		return i.it.SeekGE(k)
	}
	i.seek = append(append(i.seek[:0], k...), 0) // the least key past k
	return i.it.SeekLT(i.seek)
}

// Key returns the current key, which is valid until the iterator moves.
func (i *iterator) Key() []byte {
	if i.inMemory != nil {
		return i.inMemory.Key()
	}
	return i.it.Key()
}

// Value returns the current value, which is valid until the iterator moves.
func (i *iterator) Value() ([]byte, error) {
	if i.inMemory != nil {
		return i.inMemory.Value()
	}
	v, err := i.it.ValueAndErr()
	if err != nil {
		return nil, readError("iter", err)
	}
	return v, nil
}

// Err returns the error that ended the iteration, if any.
func (i *iterator) Err() error {
	if i.inMemory != nil {
		return i.inMemory.Err()
	}
	if err := i.it.Error(); err != nil {
		return readError("iter", err)
	}
	return nil
}

// Close releases the iterator. Further calls do nothing.
func (i *iterator) Close() error {
	if i.store == nil {
		return nil
	}
	s := i.store
	i.store = nil
	defer s.refs.release()
	if i.inMemory != nil {
		return i.inMemory.Close()
	}
	s.tombstones.countSteps(i.it, i.options)
	return nameFile(i.it.Close())
}
