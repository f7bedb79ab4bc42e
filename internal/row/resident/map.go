// Package resident holds the decoded rows of a Resident table: a hash table with one writer and lock-free readers.
//
// The caller hashes and compares keys. A generic concurrent map would be compiled again for every table, and one with
// interface keys would allocate on every lookup.
package resident

import (
	"cmp"
	"math/bits"
	"sync/atomic"
)

// Entry is one row. It must not be changed after Store.
type Entry struct{ Key, Value any }

// slot is unused while its hash is 0. The hash never changes once it is set; a deleted row leaves a nil entry.
type slot struct {
	hash  atomic.Uint64
	entry atomic.Pointer[Entry]
}

const (
	usedBit  = 1 << 63 // set in every stored hash
	minSlots = 16
)

// Map is a hash table with linear probing. Store is for one goroutine at a time; Find may run concurrently with it.
type Map struct {
	slots atomic.Pointer[[]slot] // a power of two, at most 3/4 used
	equal func(a, b any) bool

	_          [64]byte // keeps the writer's counters off the readers' cache line
	used, live int
}

// New returns an empty map whose Store compares keys with equal.
func New(equal func(a, b any) bool) *Map {
	m := &Map{equal: equal}
	m.slots.Store(new(make([]slot, minSlots)))
	return m
}

// Len returns the number of entries. Only the writer may call it.
func (m *Map) Len() int { return m.live }

// Find returns the value of the entry that has this hash and whose key matches, or nil.
func (m *Map) Find(hash uint64, matches func(key any) bool) any {
	slots := *m.slots.Load()
	for i := hash; ; i++ {
		s := &slots[i&uint64(len(slots)-1)]
		switch s.hash.Load() {
		case hash | usedBit:
			if e := s.entry.Load(); e != nil && matches(e.Key) {
				return e.Value
			}
		case 0:
			return nil
		}
	}
}

// AppendAll appends all entries to dst, in no particular order. It may run concurrently with Store.
func (m *Map) AppendAll(dst []*Entry) []*Entry {
	slots := *m.slots.Load()
	for i := range slots {
		if e := slots[i].entry.Load(); e != nil {
			dst = append(dst, e)
		}
	}
	return dst
}

// Store replaces the row at e.Key with e, or deletes it if e.Value is nil.
func (m *Map) Store(hash uint64, e *Entry) {
	slots := *m.slots.Load()
	s := m.slotFor(slots, hash, e.Key)
	if s.entry.Load() != nil {
		m.live--
	}
	if e.Value == nil {
		s.entry.Store(nil)
	} else {
		m.live++
		s.entry.Store(e)
		if s.hash.CompareAndSwap(0, hash|usedBit) {
			m.used++
		}
	}
	if m.used > len(slots)/4*3 || m.live < len(slots)/(2*minSlots) {
		m.rebuild(slots)
	}
}

// slotFor returns the slot that holds key, or else one that can take it.
func (m *Map) slotFor(slots []slot, hash uint64, key any) *slot {
	var deleted *slot
	for i := hash; ; i++ {
		s := &slots[i&uint64(len(slots)-1)]
		switch s.hash.Load() {
		case hash | usedBit:
			if e := s.entry.Load(); e == nil {
				deleted = s
			} else if m.equal(e.Key, key) {
				return s
			}
		case 0:
			return cmp.Or(deleted, s)
		}
	}
}

// rebuild copies the rows into a table that is at most half full. A concurrent Find finishes in the old one, which no
// longer changes.
func (m *Map) rebuild(old []slot) {
	slots := make([]slot, max(minSlots, 2<<bits.Len(uint(m.live))))
	mask := uint64(len(slots) - 1)
	for i := range old {
		if e := old[i].entry.Load(); e != nil {
			hash := old[i].hash.Load()
			at := hash & mask
			for slots[at].hash.Load() != 0 {
				at = (at + 1) & mask
			}
			slots[at].hash.Store(hash)
			slots[at].entry.Store(e)
		}
	}
	m.used = m.live
	m.slots.Store(&slots)
}
