package projection

import (
	"bytes"
	"cmp"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// readSet is a snapshot that records what is read from it, including keys and ranges that had no rows.
type readSet struct {
	store.Snapshot
	mu     sync.Mutex
	keys   [][]byte
	scans  []*scan
	opaque atomic.Bool // something was read that is not recorded
}

// scan is an iterator that counts its steps.
type scan struct {
	store.Iterator
	set   *readSet
	o     store.IterOptions
	steps int
}

func (s *readSet) Get(key []byte, v *store.Value) (bool, error) {
	s.mu.Lock()
	s.keys = append(s.keys, bytes.Clone(key))
	s.mu.Unlock()
	return s.Snapshot.Get(key, v)
}

func (s *readSet) Iter(o store.IterOptions) (store.Iterator, error) {
	o.Lower, o.Upper = bytes.Clone(o.Lower), bytes.Clone(o.Upper)
	it, err := s.Snapshot.Iter(o)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scans = append(s.scans, &scan{Iterator: it, set: s, o: o})
	return s.scans[len(s.scans)-1], nil
}

func (s *readSet) Cursor() kv.Cursor { s.opaque.Store(true); return s.Snapshot.Cursor() }
func (s *scan) Next() bool           { s.steps++; return s.Iterator.Next() }
func (s *scan) SeekTo(k []byte) bool { s.set.opaque.Store(true); return s.Iterator.SeekTo(k) }

// sameIn reports whether every read has the same result in a later snapshot. It returns false on an error.
func (s *readSet) sameIn(now store.Getter) bool {
	var a, b store.Value
	for _, key := range s.keys {
		had, err1 := s.Snapshot.Get(key, &a)
		has, err2 := now.Get(key, &b)
		same := cmp.Or(err1, err2) == nil && had == has && bytes.Equal(a.Bytes, b.Bytes)
		a.Release()
		b.Release()
		if !same {
			return false
		}
	}
	for _, scan := range s.scans {
		if !scan.sameIn(now) {
			return false
		}
	}
	return !s.opaque.Load()
}

func (s *scan) sameIn(now store.Getter) bool {
	a, err := s.set.Snapshot.Iter(s.o)
	if err != nil {
		return false
	}
	defer func() { _ = a.Close() }()
	b, err := now.Iter(s.o)
	if err != nil {
		return false
	}
	defer func() { _ = b.Close() }()
	for range s.steps {
		if had, has := a.Next(), b.Next(); !had || !has {
			return had == has && cmp.Or(a.Err(), b.Err()) == nil
		}
		was, err1 := a.Value()
		is, err2 := b.Value()
		if cmp.Or(err1, err2) != nil || !bytes.Equal(a.Key(), b.Key()) || !bytes.Equal(was, is) {
			return false
		}
	}
	return true
}
