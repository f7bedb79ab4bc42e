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
	// The dictionary gets one byte in sampleShare, and at most sampleRow of each row. So the first MiB of rows is not compressed.
	sampleShare = 64
	sampleRow   = 1 << 10
)

// View is one store's part of a Cache.
//
// The store's one writer calls Invalidate for each key, commits, and calls Committed. A reader that misses calls Commits, reads
// the store, and calls Add.
type View struct {
	cache   *Cache
	id      uint64 // not 0
	seed    maphash.Seed
	done    atomic.Uint64
	written [stripes]atomic.Uint64

	dict     atomic.Pointer[dict] // set once
	training sync.Mutex
	seen     int // bytes
	sample   []byte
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
	b.row = append(appendKey(b.row[:0], key), value...)
	b.entry = v.appendEntry(b.entry[:0], b.row)
	hash := maphash.Bytes(v.seed, key)
	r := v.cache.lock(hash)
	defer r.mu.Unlock()
	if protocol.MayCache(v.written[hash%stripes].Load(), commits) {
		r.put(hash, b.entry)
	}
}

// Get fills dst with a copy of a key's row, and reports whether it was cached.
func (v *View) Get(key []byte, dst *store.Value) bool {
	b := buffers.Get().(*buffer)
	hash := maphash.Bytes(v.seed, key)
	r := v.cache.lock(hash)
	b.entry = r.get(b.entry[:0], hash)
	r.mu.Unlock()
	// The entry may be that of another view or key with the same hash.
	if head, n := binary.Uvarint(b.entry); head>>1 == v.id {
		row := b.entry[n:]
		if head&compressed != 0 {
			b.row = v.dict.Load().expand(b.row[:0], row)
			row = b.row
		}
		if size, n := binary.Uvarint(row); bytes.Equal(row[n:][:size], key) {
			dst.Hold(row[n:][size:], b)
			return true
		}
	}
	buffers.Put(b)
	return false
}

// An entry is a uvarint of the view's ID and this bit, then a row. A row is the key's length, the key and the value.
const compressed = 1

func appendKey(dst, key []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(key))), key...)
}

// appendEntry appends the entry of a row, compressed if that saves an eighth.
func (v *View) appendEntry(dst, row []byte) []byte {
	if d := v.dict.Load(); d == nil {
		v.train(row)
	} else if entry := d.compress(binary.AppendUvarint(dst, v.id<<1|compressed), row); len(entry)-len(dst) < len(row)-len(row)/8 {
		return entry
	} else {
		dst = entry[:len(dst)]
	}
	return append(binary.AppendUvarint(dst, v.id<<1), row...)
}

// train samples the first rows that are cached, and then makes the dictionary.
func (v *View) train(row []byte) {
	if v.cache.crowded.Load() {
		return
	}
	v.training.Lock()
	defer v.training.Unlock()
	if v.seen += len(row); v.seen > len(v.sample)*sampleShare && v.dict.Load() == nil {
		v.sample = append(v.sample, row[:min(len(row), sampleRow, dictBytes-len(v.sample))]...)
		if len(v.sample) == dictBytes {
			v.dict.Store(newDict(v.sample))
		}
	}
}

type buffer struct{ entry, row []byte }

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// Close is called once, by store.Value.Release.
func (b *buffer) Close() error {
	buffers.Put(b)
	return nil
}
