package pebblestore

import (
	"context"
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// statsWait bounds the wait for Pebble's metrics, which block while a write of its manifest hangs.
const statsWait = time.Second

// statsCache holds the last figures, and lets callers share one reading.
type statsCache struct {
	mu      sync.Mutex
	last    store.Stats
	reading <-chan struct{} // closed when the reading is done or overdue; nil if none is under way
}

// Stats returns the engine's figures, or zero after Close. While the disk hangs it returns the last figures, within a
// second. MemoryBytes includes the whole of the cache that the store shares with others, and none of the row file's pages.
func (s *Store) Stats() store.Stats {
	c := &s.stats
	c.mu.Lock()
	if c.reading == nil {
		ctx, done := context.WithTimeout(context.Background(), statsWait)
		c.reading = ctx.Done()
		go func() {
			defer done()
			stats := s.readStats()
			c.mu.Lock()
			defer c.mu.Unlock()
			c.last, c.reading = stats, nil
		}()
	}
	reading := c.reading
	c.mu.Unlock()
	<-reading
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

func (s *Store) readStats() store.Stats {
	if s.refs.acquire() != nil {
		return store.Stats{}
	}
	defer s.refs.release()
	if s.inMemory != nil {
		return store.Stats{MemoryBytes: s.inMemory.View().MemoryBytes()}
	}
	m := s.db.Metrics()
	rows := s.rows.Stats()
	return store.Stats{
		DiskBytes:   m.DiskSpaceUsage() + rows.DiskBytes,
		MemoryBytes: m.MemTable.Size + m.MemTable.ZombieSize + uint64(m.BlockCache.Size) + uint64(m.FileCache.Size) + rows.MemoryBytes,
	}
}
