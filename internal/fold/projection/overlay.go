package projection

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// sharedSnapshot is closed when its last user releases it. It is counted by one goroutine at a time.
type sharedSnapshot struct {
	store.Snapshot
	users int
}

func (s *sharedSnapshot) release() {
	if s.users--; s.users == 0 {
		_ = s.Close() // it was only read
	}
}

// overlay is a snapshot with the effects of records that are not appended yet. It is immutable.
type overlay struct {
	base *sharedSnapshot
	ops  opMap  // nil for none
	next uint64 // the number of the record after them
}

// opMap is a *btree.Map, behind an interface for the same reason as keySet.
type opMap interface {
	Get(key string) (store.Op, bool)
	Ascend(from string, visit func(key string, op store.Op) bool)
}

// Overlay returns a view of snap with ops applied. It is valid until snap is closed.
func Overlay(snap store.Snapshot, ops []store.Op) store.Getter {
	o := &overlay{base: &sharedSnapshot{Snapshot: snap}, next: snap.Cursor().Revision()}
	return o.with(ops, 0)
}

// with returns o with the effects of more records.
func (o *overlay) with(ops []store.Op, records int) *overlay {
	all := new(btree.Map[string, store.Op])
	if earlier, ok := o.ops.(*btree.Map[string, store.Op]); ok {
		all = earlier.Copy()
	}
	for _, op := range ops {
		all.Set(string(op.Key), op)
	}
	return &overlay{base: o.base, ops: all, next: o.next + uint64(records)}
}

func (o *overlay) Cursor() kv.Cursor {
	if o.ops == nil {
		return o.base.Cursor()
	}
	return kv.CursorAt(o.next)
}

// Close does nothing: the base is shared.
func (o *overlay) Close() error { return nil }

func (o *overlay) Get(key []byte, v *store.Value) (bool, error) {
	if o.ops != nil {
		if op, ok := o.ops.Get(string(key)); ok {
			v.Hold(op.Value, nil)
			return !op.Delete, nil
		}
	}
	return o.base.Get(key, v)
}

func (o *overlay) Iter(bounds store.IterOptions) (store.Iterator, error) {
	it, err := o.base.Iter(bounds)
	if err != nil || o.ops == nil {
		return it, err
	}
	m := &merged{Iterator: it, reverse: bounds.Reverse}
	o.ops.Ascend(string(bounds.Lower), func(key string, op store.Op) bool {
		inside := bounds.Upper == nil || key < string(bounds.Upper)
		if inside {
			m.ops = append(m.ops, op)
		}
		return inside
	})
	return m, nil
}

// merged is an iterator with ops on top of its keys.
type merged struct {
	store.Iterator
	ops     []store.Op // ascending
	reverse bool

	passed  int       // how many of the ops
	ahead   bool      // the iterator has moved to a key that is not yielded yet, or to its end
	more    bool      // it is at a key
	current *store.Op // nil if the iterator has the current key
}

// op returns the next op in the direction of the iteration, or nil.
func (m *merged) op() *store.Op {
	switch {
	case m.passed == len(m.ops):
		return nil
	case m.reverse:
		return &m.ops[len(m.ops)-1-m.passed]
	}
	return &m.ops[m.passed]
}

func (m *merged) compare(a, b []byte) int {
	if m.reverse {
		a, b = b, a
	}
	return bytes.Compare(a, b)
}

func (m *merged) Next() bool {
	for {
		if !m.ahead {
			m.more, m.ahead = m.Iterator.Next(), true
		}
		op, order := m.op(), -1
		if op != nil && m.more {
			order = m.compare(op.Key, m.Iterator.Key())
		}
		if op == nil || order > 0 || m.Err() != nil {
			m.current, m.ahead = nil, !m.more
			return m.more
		}
		m.passed++
		m.current, m.ahead = op, order != 0
		if !op.Delete {
			return true
		}
	}
}

func (m *merged) SeekTo(key []byte) bool {
	for m.passed = 0; m.op() != nil && m.compare(m.op().Key, key) < 0; {
		m.passed++
	}
	m.more, m.ahead = m.Iterator.SeekTo(key), true
	return m.Next()
}

func (m *merged) Key() []byte {
	if m.current != nil {
		return m.current.Key
	}
	return m.Iterator.Key()
}

func (m *merged) Value() ([]byte, error) {
	if m.current != nil {
		return m.current.Value, nil
	}
	return m.Iterator.Value()
}

func sameOp(a, b store.Op) bool {
	return a.Delete == b.Delete && cmp.Or(bytes.Compare(a.Key, b.Key), bytes.Compare(a.Value, b.Value)) == 0
}
