package rowcache

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// stripes is the number of groups of keys whose last write a View tracks. A write delays the caching of its whole group.
	stripes = 1024
	// maxRow is the size of the largest key and value that are cached.
	maxRow = 64 << 10
)

// View is one store's part of a Cache.
//
// The store's one writer calls Invalidate for each key, commits, and calls Committed. A reader that misses calls Commits, reads
// the store, and calls Add.
type View struct {
	cache   *Cache
	id      uint64
	seed    maphash.Seed
	done    atomic.Uint64
	written [stripes]atomic.Uint64
}

// Invalidate removes a key's row, and keeps it out until Committed. Call it before the write can be seen.
func (v *View) Invalidate(key []byte) {
	hash := maphash.Bytes(v.seed, key)
	r := v.cache.lock(hash)
	v.written[hash%stripes].Store(v.done.Load() + 1)
	r.remove(hash)
	r.mu.Unlock()
}

// Committed ends a commit whose writes can all be seen. Leave it out after a failure, whose writes may yet appear.
func (v *View) Committed() { v.done.Add(1) }

// Commits returns the number of commits that have ended.
func (v *View) Commits() uint64 { return v.done.Load() }

// Add caches a row, unless it may be outdated. commits is what Commits returned before the row was read.
func (v *View) Add(commits uint64, key, value []byte) {
	if len(key)+len(value) > maxRow {
		return
	}
	b := buffers.Get().(*buffer)
	defer buffers.Put(b)
	b.bytes = append(v.appendName(b.bytes[:0], key), value...)
	hash := maphash.Bytes(v.seed, key)
	r := v.cache.lock(hash)
	defer r.mu.Unlock()
	if protocol.MayCache(v.written[hash%stripes].Load(), commits) {
		r.put(hash, b.bytes)
	}
}

// Get fills dst with a copy of a key's row, and reports whether it was cached.
func (v *View) Get(key []byte, dst *store.Value) bool {
	b := buffers.Get().(*buffer)
	name, hash := v.appendName(b.bytes[:0], key), maphash.Bytes(v.seed, key)
	r := v.cache.lock(hash)
	b.bytes = r.get(name, hash)
	r.mu.Unlock()
	if value, ok := bytes.CutPrefix(b.bytes[len(name):], name); ok {
		dst.Hold(value, b)
		return true
	}
	buffers.Put(b)
	return false
}

// appendName appends what precedes the value in an entry, and distinguishes it from others with the same hash.
func (v *View) appendName(dst, key []byte) []byte {
	return append(binary.AppendUvarint(binary.AppendUvarint(dst, v.id), uint64(len(key))), key...)
}

type buffer struct{ bytes []byte }

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// Close is called once, by store.Value.Release.
func (b *buffer) Close() error {
	buffers.Put(b)
	return nil
}
