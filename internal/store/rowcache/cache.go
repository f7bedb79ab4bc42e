// Package rowcache caches the rows of stores in a fixed amount of memory outside the Go heap. It is exact: a hit returns
// what the store would. docs/adr/0081-a-row-cache.md says why it is not a library's.
package rowcache

import (
	"hash/maphash"
	"sync/atomic"
)

const shards = 64

// Cache is memory that stores share, each through a View. The zero value has no room. It is safe for concurrent use, except
// that calls of Resize, SetStores and UseHugePages must not overlap.
type Cache struct {
	rings   [shards]ring
	mem     []byte
	views   atomic.Uint64
	crowded atomic.Bool // views make no dictionaries
}

// Resize sets the size in bytes. A change of size drops all rows. Pages are taken from the system as they are used, and only
// Resize(0) returns them.
func (c *Cache) Resize(bytes int) error {
	if bytes == len(c.mem) {
		return nil
	}
	mem, err := allocate(bytes)
	if err != nil {
		return err
	}
	for i := range c.rings {
		r := &c.rings[i]
		r.mu.Lock()
		r.reset(mem, i, shards)
		r.mu.Unlock()
	}
	c.mem, mem = mem, c.mem
	return free(mem)
}

// SetStores sets the number of stores that share the current size. If each has too little to be worth the heap of a
// dictionary, no more are made.
func (c *Cache) SetStores(n int) { c.crowded.Store(len(c.mem) < n*4*dictBytes) }

// UseHugePages asks the system for huge pages until the next Resize. They make a read of a large cache a quarter faster, but
// a cache of a few rows would take the memory of its whole index.
func (c *Cache) UseHugePages() { adviseHuge(c.mem) }

// Usage returns how many bytes rows have taken, removed ones included, and how many they can take.
func (c *Cache) Usage() (used, size int) {
	for i := range c.rings {
		r := &c.rings[i]
		r.mu.Lock()
		used, size = used+r.used(), size+int(r.size)
		r.mu.Unlock()
	}
	return used, size
}

// NewView returns an empty view for one open store.
func (c *Cache) NewView() *View {
	return &View{cache: c, id: c.views.Add(1), seed: maphash.MakeSeed()}
}

// lock returns the ring of a hash, locked. It uses bits of the hash that the ring does not.
func (c *Cache) lock(hash uint64) *ring {
	r := &c.rings[hash>>32%shards]
	r.mu.Lock()
	return r
}
