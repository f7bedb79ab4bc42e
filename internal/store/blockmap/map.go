// Package blockmap is the ordered map of a store in memory: a copy-on-write B-tree of small immutable blocks.
// Readers take no lock. docs/adr/stores.md has the reasons for the design.
package blockmap

import (
	"bytes"
	"sync/atomic"
	"unsafe"

	"github.com/golang/snappy"
	"github.com/tidwall/btree"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// blockBytes is the usual size of a block's keys and values. A change rewrites that much.
	blockBytes = 4 << 10
	// compressFrom is the size of the map below which compression would save too little to pay for slower reads.
	compressFrom = 512 << 10
	// compressedPercent is the most that may be left of a block for it to be kept compressed.
	compressedPercent = 60
	// From largeFrom on, a small saving is many megabytes, so largePercent applies instead.
	largeFrom, largePercent = 32 << 20, 88
	// retryBytes is how much of a block that did not compress must change before the next attempt.
	retryBytes = blockBytes / 2
	// rewriteChanges bounds the changes that one rewrite takes, and so the writer's buffers.
	rewriteChanges = 512
	// rewritesPerView bounds the replaced blocks that the current view keeps from the collector.
	rewritesPerView = 128
)

// Map is an ordered map with a cursor. View may be called at any time, but only one of the other methods at a time.
type Map struct {
	view atomic.Pointer[View]

	blocks tree
	memory int

	old, neighbour  decoder
	merged          []entry
	encoded, packed []byte
}

// New returns an empty map.
func New() *Map {
	const degree = 8 // each commit copies a few nodes
	m := &Map{blocks: tree{btree.NewMap[string, block](degree)}}
	m.publish(changes{}, kv.Cursor{})
	return m
}

// View returns the current state.
func (m *Map) View() *View { return m.view.Load() }

func (m *Map) publish(pending changes, c kv.Cursor) {
	m.view.Store(&View{blocks: tree{m.blocks.Copy()}, pending: pending, cursor: c, memory: m.memory})
}

// Clear drops all entries, and keeps the cursor.
func (m *Map) Clear() {
	m.blocks.Clear()
	m.memory, m.old, m.neighbour, m.encoded, m.packed = 0, decoder{}, decoder{}, nil, nil
	m.publish(changes{}, m.View().cursor)
}

// Apply commits a batch of less than 4 GiB, which has no empty key. It fails only if the memory is damaged, and the map
// must then get no further batch.
//
// A large batch can touch every block, so one view from before it until its end would double the memory. Instead, the
// views in between have the changes that their blocks still lack.
func (m *Map) Apply(b *store.Batch, c kv.Cursor) error {
	pending := changesOf(b)
	for rewrites := 1; len(pending.list) > 0; rewrites++ {
		n, err := m.rewrite(pending)
		if err != nil {
			return err
		}
		pending.list = pending.list[n:]
		if rewrites%rewritesPerView == 0 {
			m.publish(pending, c)
		}
	}
	m.publish(changes{}, c)
	clear(m.merged[:cap(m.merged)]) // it refers to the batch's copy
	return nil
}

// rewrite applies the first changes to the block that they fall into, and returns their number.
func (m *Map) rewrite(c changes) (int, error) {
	b := m.blocks.atOrBefore(c.key(c.list[0]))
	if w := c.list[0]; !w.deletes {
		if updated, ok := b.withValue(c.entry(w)); ok {
			m.set(updated)
			return 1, nil
		}
	}
	next := m.blocks.after(b.first)
	c.list = c.list[:min(len(c.list), rewriteChanges)]
	if next.data != nil {
		n, _ := c.search(next.first)
		c.list = c.list[:n]
	}
	old, err := m.old.decode(b)
	if err != nil {
		return 0, err
	}
	entries, changed := c.merge(m.merged[:0], old)
	if changed == 0 {
		return len(c.list), nil
	}
	size := sizeOf(entries)
	canJoin := size > 0 && next.data != nil && next.first[0] == entries[0].key[0] && len(next.data) < 2*blockBytes
	if size < blockBytes/4 && canJoin {
		more, err := m.neighbour.decode(next)
		if err != nil {
			return 0, err
		}
		m.remove(next)
		entries, size, changed = append(entries, more...), size+sizeOf(more), changed+sizeOf(more)
	}
	if len(entries) == 0 || !bytes.Equal(entries[0].key, b.first) {
		m.remove(b)
	}
	m.merged = entries
	changed = min(changed+int(b.changed), blockBytes)
	compress := b.compressed || changed >= retryBytes
	if compress { // also if the map is too small for it, or withValue would never apply again
		changed = 0
	}
	for len(entries) > 0 {
		n, taken := cut(entries, size)
		m.add(entries[:n], compress, changed)
		entries, size = entries[n:], size-taken
	}
	return len(c.list), nil
}

// cut returns the number and the size of the entries that make the next block. total is the size of all entries.
// A large value gets a block of its own, and so does each key space, so that a change or a read nearby stays cheap.
func cut(entries []entry, total int) (n, size int) {
	for n, size = 1, entries[0].size(); n < len(entries); n++ {
		full := size >= blockBytes && total-size >= blockBytes/2
		large := max(entries[n-1].size(), entries[n].size()) >= blockBytes
		if full || large || entries[n].key[0] != entries[0].key[0] {
			break
		}
		size += entries[n].size()
	}
	return n, size
}

// add makes a block of the entries, which replaces one with the same first key.
func (m *Map) add(entries []entry, compress bool, changed int) {
	m.encoded = encode(m.encoded, entries)
	b := block{first: bytes.Clone(entries[0].key), data: m.encoded, single: len(entries) == 1, changed: int32(changed)}
	if compress && m.memory+len(b.data) >= compressFrom {
		m.packed = snappy.Encode(m.packed[:cap(m.packed)], b.data)
		percent := compressedPercent
		if m.memory >= largeFrom {
			percent = largePercent
		}
		if len(m.packed) <= len(b.data)/100*percent {
			b.data, b.compressed = m.packed, true
		}
	}
	b.data = bytes.Clone(b.data)
	m.set(b)
}

func (m *Map) set(b block) {
	m.memory += b.memory()
	if old, replaced := m.blocks.Set(asString(b.first), b); replaced {
		m.memory -= old.memory()
	}
}

func (m *Map) remove(b block) {
	if old, found := m.blocks.Delete(asString(b.first)); found {
		m.memory -= old.memory()
	}
}

// tree orders blocks by their first keys. Its searches return the zero block if there is no other.
type tree struct{ *btree.Map[string, block] }

// asString does not copy key, which must not change while the result is in use.
func asString(key []byte) string { return unsafe.String(unsafe.SliceData(key), len(key)) }

func (t tree) atOrBefore(key []byte) (found block) {
	t.Descend(asString(key), func(_ string, b block) bool { found = b; return false })
	return found
}

func (t tree) before(key []byte) (found block) {
	t.Descend(asString(key), firstOther(key, &found))
	return found
}

func (t tree) after(key []byte) (found block) {
	t.Ascend(asString(key), firstOther(key, &found))
	return found
}

// firstOther returns a visitor that sets found to the first block that does not begin with key.
func firstOther(key []byte, found *block) func(string, block) bool {
	return func(_ string, b block) bool {
		if bytes.Equal(b.first, key) {
			return true
		}
		*found = b
		return false
	}
}
