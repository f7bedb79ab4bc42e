package pebblestore

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/internal/sys/budget"
	"github.com/typedfold/fold/internal/sys/container"
)

// Memory is a budget that stores share for cached blocks and memtables. Memory is taken as it is used, and
// returned when the last store closes, which a poisoned one never does. A Memory must not be copied or changed once a store uses it.
//
// Each store with its fold counts as 768 KiB plus its memtables, and the cache gets what the stores leave. A quarter is left
// for updates in flight and the Go runtime, and at least 22 MiB.
//
// Once there is more than one store for each 24 MiB, folds that start far behind
// catch up in turns. Go ends the process if a fold waits for one in another [testing/synctest] bubble, so give parallel
// tests of that kind a Memory each.
//
// A fold fits the default sizes of its commits and sorts to the budget.
//
// The budget is not a hard limit. A fold takes extra memory while it catches up, more so for a large bucket, and folds
// that are already running take no turns. Resident tables are not counted, nor are the pages of the row file, which the system
// takes back when it needs them.
type Memory struct {
	// Bytes is the budget, at least 1 MiB. The default is a quarter of the container's (cgroup's) memory limit, or 256 MiB
	// if there is no limit. If the limit can't be read, the first store logs a warning.
	Bytes int64

	turns catchup.Queue
	root  fs.FS // has /proc and /sys; tests set it

	mu        sync.Mutex
	total     int64
	limitErr  error // why total may be too large
	warned    bool
	stores    int64
	scans     int64 // the stores that are being scanned; see beginScan
	memTables int64 // the most that the stores' memtables take, unless a flush falls behind
	allocated int64 // what they took when they were last measured
	blocks    *pebble.Cache
	unreserve func()
}

// processMemory is the budget of stores whose options name none.
var processMemory Memory

const (
	// storeOverhead is what an idle store and its fold take: 330 KiB on the heap, as much again for the collector, and stacks.
	storeOverhead = 768 << 10
	minMemTable   = 128 << 10
	// catchUpBytes is what a fold of a small bucket has in flight while it catches up.
	catchUpBytes = 6 << 20
	// turnBytes is the budget that lets one more fold catch up at the same time.
	turnBytes = 128 << 20
	// One part in heapShare of the budget is for updates in flight and the Go runtime.
	heapShare = 4
	// leastHeap replaces that part of a small budget, since the heap does not shrink in proportion.
	leastHeap = 22 << 20
	// blockCost is the memory that a byte of cached blocks takes while blocks are being replaced. With cgo, freed blocks stay
	// in the malloc arena of each thread; without, they wait for the collector.
	blockCost = 3
	// scanBlockBytes is the size of the cache during a scan, which reads only index blocks more than once.
	scanBlockBytes = 1 << 20
)

// warnOfLimit logs once that the container's limit can't be read. A store that logs nothing leaves that to the next.
func (m *Memory) warnOfLimit(log *slog.Logger) {
	if !log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	m.mu.Lock()
	total, err := m.total, m.limitErr
	due := err != nil && !m.warned
	m.warned = m.warned || due
	m.mu.Unlock()
	if due {
		log.Warn("the cgroup's memory limit can't be read, so the memory budget may be too large",
			"budget_bytes", total, "err", err,
			"hint", "let the process read /sys/fs/cgroup, or set Config.Store.Memory to "+
				"&pebblestore.Memory{Bytes: n}, where n is a quarter of the limit")
	}
}

// share is one store's part of a Memory.
type share struct {
	memory   *Memory
	budget   budget.Bytes
	blocks   *pebble.Cache
	memTable int64
	reduced  bool // memTable is smaller than that of a store alone

	allocated int64 // guarded by memory.mu
}

// join adds a store. If memTable is 0, it chooses a size: the more stores are open, the smaller.
func (m *Memory) join(memTable int64) *share {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stores == 0 {
		orElse(&m.root, os.DirFS("/"))
		total, err := container.BudgetIn(m.root, m.Bytes)
		m.total, m.limitErr = int64(total), err
		// Pebble chooses the number of shards by this size, and caches no block that is larger than what tune leaves of a shard.
		m.blocks, m.unreserve = pebble.NewCache(min(m.total/2+2*memTable, m.total)), func() {}
		m.turns.SetTurns(int(m.total / turnBytes))
	}
	reduced := memTable == 0 && m.memTableOf(m.stores+1) < m.memTableOf(1)
	orElse(&memTable, m.memTableOf(m.stores+1))
	m.divide(1, memTable)
	return &share{memory: m, budget: budget.Bytes(m.total), blocks: m.blocks, memTable: memTable, reduced: reduced}
}

// memTableOf returns the size of the memtables of the n-th store.
func (m *Memory) memTableOf(n int64) int64 {
	return min(max(m.total/64/n, minMemTable), defaultMemTableBytes)
}

func (s *share) leave() {
	if s == nil {
		return
	}
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	s.memory.allocated -= s.allocated
	s.memory.divide(-1, s.memTable)
}

// measured records what the store's memtables take, and returns its part of the block cache.
func (s *share) measured(allocated int64) int64 {
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	allocated = min(allocated, 2*s.memTable)
	m.allocated += allocated - s.allocated
	s.allocated = allocated
	if m.crowded() {
		m.tune()
	}
	return m.left() / blockCost / m.stores
}

// queue returns the queue in which a fold that starts now catches up, or nil if all folds fit at once.
func (m *Memory) queue() *catchup.Queue {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stores*catchUpBytes <= m.total/heapShare {
		return nil
	}
	return &m.turns
}

// divide adds or removes a store, and gives the block cache what the stores leave.
func (m *Memory) divide(stores, memTable int64) {
	m.stores += stores
	m.memTables += stores * 2 * memTable
	if m.stores > 0 {
		m.tune()
		return
	}
	m.unreserve()
	m.blocks.Unref()
	m.blocks = nil
}

// left returns what the stores leave for blocks. That is at least a sixteenth of the budget.
func (m *Memory) left() int64 {
	heap := max(m.total/heapShare, leastHeap)
	return max(m.total-heap-m.memTables-m.stores*storeOverhead, m.total/16)
}

// crowded reports whether the stores leave less than a quarter of the budget.
func (m *Memory) crowded() bool { return m.left() < m.total/4 }

// tune sets the size of Pebble's cache, which also counts the memtables.
func (m *Memory) tune() {
	memTables := m.memTables // blocks may use the room of memtables that have not grown yet
	if m.crowded() {
		memTables = m.allocated
	}

	blocks := m.left() / blockCost
	if m.scans == m.stores {
		blocks = min(blocks, scanBlockBytes)
	}

	m.unreserve() // first, since both reservations together would empty the cache
	m.unreserve = m.blocks.Reserve(int(max(m.blocks.MaxSize()-memTables-blocks, 0)))
}

// beginScan implements capability.Store.BeginScan. Pebble's iterators can't bypass the cache, so it shrinks the cache
// instead, but only while no other store needs it.
func (m *Memory) beginScan() (end func()) {
	m.addScans(1)
	return func() { m.addScans(-1) }
}

func (m *Memory) addScans(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.scans += n
	if m.stores > 0 {
		m.tune()
	}
}
