package blockmap

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// changes has a batch's last write of each key, in key order.
type changes struct {
	buf  []byte
	list []change
}

// change has the offsets of a write in changes.buf.
type change struct {
	keyAt, valueAt, end uint32
	deletes             bool
}

func (c *changes) key(w change) []byte { return c.buf[w.keyAt:w.valueAt:w.valueAt] }

func (c *changes) entry(w change) entry { return entry{c.key(w), c.buf[w.valueAt:w.end:w.end]} }

// search returns the position of the first change at or after key, and whether it has that key.
func (c *changes) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(c.list, key, func(w change, key []byte) int { return bytes.Compare(c.key(w), key) })
}

// changesOf copies the writes of b.
func changesOf(b *store.Batch) changes {
	size := 0
	for i := range b.Updates {
		size += 1 + len(b.Updates[i].Key) + store.RecordSize(&b.Updates[i])
	}
	for _, op := range b.Ops {
		size += len(op.Key) + len(op.Value)
	}
	c := changes{make([]byte, 0, size), make([]change, 0, len(b.Updates)+len(b.Ops))}
	add := func(grown []byte, keyLen int, deletes bool) {
		at := len(c.buf)
		c.buf, c.list = grown, append(c.list, change{uint32(at), uint32(at + keyLen), uint32(len(grown)), deletes})
	}
	for i := range b.Updates {
		if u := &b.Updates[i]; u.Op == kv.OpPut || u.Op.Removes() {
			add(store.AppendRecord(store.AppendKey(c.buf, store.SpaceData, u.Key), u), 1+len(u.Key), u.Op.Removes())
		}
	}
	for _, op := range b.Ops {
		add(append(append(c.buf, op.Key...), op.Value...), len(op.Key), op.Delete)
	}
	slices.SortFunc(c.list, func(a, b change) int {
		if order := bytes.Compare(c.key(a), c.key(b)); order != 0 {
			return order
		}
		return cmp.Compare(b.keyAt, a.keyAt) // the last write comes first, and is kept
	})
	c.list = slices.CompactFunc(c.list, func(a, b change) bool { return bytes.Equal(c.key(a), c.key(b)) })
	return c
}

// merge appends the entries of old to dst, with the changes applied. It also returns how many bytes those have touched.
func (c *changes) merge(dst, old []entry) (_ []entry, changed int) {
	for _, w := range c.list {
		e := c.entry(w)
		i, found := searchEntries(old, e.key)
		dst, old = append(dst, old[:i]...), old[i:]
		if found {
			old = old[1:]
		}
		if !w.deletes {
			dst = append(dst, e)
		}
		if found || !w.deletes {
			changed += e.size()
		}
	}
	return append(dst, old...), changed
}

func searchEntries(entries []entry, key []byte) (int, bool) {
	return slices.BinarySearchFunc(entries, key, func(e entry, key []byte) int { return bytes.Compare(e.key, key) })
}
