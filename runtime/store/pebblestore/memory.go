package pebblestore

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/rowcache"
)

// Memory is a budget that stores share for cached rows, cached blocks and memtables. Memory is taken as it is used, and
// returned when the last store closes, which a poisoned one never does. A Memory must not be copied or changed once a store uses it.
//
// A quarter is left for updates in flight and the Go runtime. That part is not enforced: a busy fold takes about 2.5 MiB
// even if that exceeds the budget, and more while it hydrates a large bucket. Resident tables are not counted.
type Memory struct {
	// Bytes is the budget, at least 1 MiB. The default is a quarter of the container's (cgroup's) memory limit, or 256 MiB
	// if there is no limit.
	Bytes int64

	rows   rowcache.Cache
	misses atomic.Int64 // of rows

	mu        sync.Mutex
	total     int64
	stores    int64
	memTables int64 // the most that the stores' memtables take, unless a flush falls behind
	blocks    *pebble.Cache
	unreserve func()
}

// processMemory is the budget of stores whose options name none.
var processMemory Memory

const (
	minMemory       = 1 << 20
	unlimitedMemory = 256 << 20
	// storeOverhead is what an open store and its fold take on the heap.
	storeOverhead = 512 << 10
	minMemTable   = 128 << 10
	// A budget is divided in sixteenths, so that opening a store rarely resizes the row cache, which empties it.
	parts, heapParts, blockParts = 16, 4, 3
	// blockCost is the memory that a byte of cached blocks takes while blocks are being replaced. With cgo, freed blocks stay
	// in the malloc arena of each thread; without, they wait for the collector.
	blockCost = 3
	missBytes = 4 << 10 // a miss loads about one block
)

// defaultMemory returns the budget for a container's limit. An error means that there is no limit, or no cgroup.
func defaultMemory(limit uint64, err error) int64 {
	if err != nil || limit == 0 {
		return unlimitedMemory
	}
	return int64(min(max(limit/4, minMemory), math.MaxInt))
}

// share is one store's part of a Memory.
type share struct {
	memory   *Memory
	blocks   *pebble.Cache
	memTable int64
}

// join adds a store. If memTable is 0, it chooses a size: the more stores are open, the smaller.
func (m *Memory) join(memTable int64) (*share, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stores == 0 {
		if m.total = m.Bytes; m.total == 0 {
			m.total = defaultMemory(memlimit.FromCgroup())
		}
		m.blocks, m.unreserve = pebble.NewCache(m.total), func() {}
		m.misses.Store(0)
	}
	orElse(&memTable, min(max(m.total/64/(m.stores+1), minMemTable), defaultMemTableBytes))
	if err := m.divide(1, memTable); err != nil {
		_ = m.divide(-1, memTable) // restores the size that the cache still has
		return nil, fmt.Errorf("memory budget of %d bytes: %w; lower Memory.Bytes", m.total, err)
	}
	return &share{memory: m, blocks: m.blocks, memTable: memTable}, nil
}

func (s *share) leave() error {
	if s == nil {
		return nil
	}
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	return s.memory.divide(-1, s.memTable)
}

// missed counts a row that Get had to read from Pebble.
func (m *Memory) missed() {
	if m.misses.Add(1) == m.missLimit() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.tune()
	}
}

// missLimit returns how many misses fill the block cache's own share. Until then, blocks also have the share of rows.
func (m *Memory) missLimit() int64 { return m.total / parts * blockParts / blockCost / missBytes }

// divide adds or removes a store, and gives the row cache what the stores leave.
func (m *Memory) divide(stores, memTable int64) error {
	m.stores += stores
	m.memTables += stores * 2 * memTable
	if m.stores == 0 {
		m.unreserve()
		m.blocks.Unref()
		m.blocks = nil
		return m.rows.Resize(0)
	}
	defer m.tune()
	return m.rows.Resize(int(m.rowBytes()))
}

func (m *Memory) rowBytes() int64 {
	part := m.total / parts
	taken := (m.memTables + m.stores*storeOverhead + part - 1) / part
	return max(parts-heapParts-blockParts-taken, 1) * part
}

// tune sets the size of Pebble's cache, which also counts the memtables, and the page size of the row cache.
func (m *Memory) tune() {
	blocks := m.total / parts * blockParts
	if m.misses.Load() < m.missLimit() {
		blocks += m.rowBytes()
	} else {
		m.rows.UseHugePages()
	}
	unreserve := m.blocks.Reserve(int(max(m.total-m.memTables-blocks/blockCost, 0)))
	m.unreserve()
	m.unreserve = unreserve
}
