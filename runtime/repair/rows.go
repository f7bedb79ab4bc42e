package repair

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// keyRange is a half-open range of store keys.
type keyRange struct{ lower, upper []byte }

// ranges returns the scope's disjoint ranges of SpaceData in store order. A scope sorts "-" before ".", a store after.
func ranges(scope kv.Scope) []keyRange {
	if scope.IsAll() {
		return []keyRange{{lower: []byte{byte(store.SpaceData)}, upper: []byte{byte(store.SpaceData) + 1}}}
	}
	var all []keyRange
	for _, prefix := range scope.List() {
		lower := store.AppendKey(nil, store.SpaceData, prefix)
		all = append(all, keyRange{lower: lower, upper: store.PrefixEnd(lower)})
	}
	slices.SortFunc(all, func(a, b keyRange) int { return bytes.Compare(a.lower, b.lower) })
	return all
}

// side iterates over one of the two stores being compared.
type side struct {
	it     store.Iterator
	has    bool
	record store.Record
}

func openSide(g store.Getter, in keyRange) (*side, error) {
	it, err := g.Iter(store.IterOptions{Lower: in.lower, Upper: in.upper})
	if err != nil {
		return nil, err
	}
	s := &side{it: it}
	if err := s.next(); err != nil {
		return nil, errors.Join(err, it.Close())
	}
	return s, nil
}

func (s *side) next() error { return s.moved(s.it.Next()) }

func (s *side) moved(has bool) error {
	if s.has = has; !s.has {
		return s.it.Err()
	}
	b, err := s.it.Value()
	if err != nil {
		return err
	}
	s.record, err = store.ParseRecord(b)
	return err
}

// rowStream walks the rows of several ranges, one after the other.
type rowStream struct {
	g    store.Getter
	left []keyRange
	at   *side
}

func (s *rowStream) key() []byte { return s.at.it.Key()[1:] }

// next advances to the next row, and returns false at the end.
func (s *rowStream) next() (bool, error) {
	err := error(nil)
	if s.at != nil {
		err = s.at.next()
	}
	for err == nil && (s.at == nil || !s.at.has) {
		if err = s.close(); err != nil || len(s.left) == 0 {
			break
		}
		in := s.left[0]
		s.left = s.left[1:]
		s.at, err = openSide(s.g, in)
	}
	if err != nil {
		return false, fmt.Errorf("read the store: %w", err)
	}
	return s.at != nil, nil
}

// seek advances to the first row at or after a store key. It returns false at the end.
func (s *rowStream) seek(to []byte) (has bool, err error) {
	for has = true; has && err == nil && bytes.Compare(s.at.it.Key(), to) < 0; {
		if err = s.at.moved(s.at.it.SeekTo(to)); err != nil {
			return false, fmt.Errorf("read the store: %w", err)
		}
		if !s.at.has {
			err = s.close()
			if err == nil {
				has, err = s.next()
			}
		}
	}
	return has, err
}

// nextIn returns the first store key at or after key that is in one of some sorted ranges.
func nextIn(all []keyRange, key []byte) []byte {
	for _, r := range all {
		if bytes.Compare(key, r.lower) < 0 {
			return r.lower
		}
		if bytes.Compare(key, r.upper) < 0 {
			return key
		}
	}
	return []byte{byte(store.SpaceData) + 1}
}

func (s *rowStream) close() error {
	if s.at == nil {
		return nil
	}
	at := s.at
	s.at = nil
	return at.it.Close()
}

// dataKey returns the store key for a key in ordered form.
func dataKey(ordered []byte) []byte { return append([]byte{byte(store.SpaceData)}, ordered...) }
