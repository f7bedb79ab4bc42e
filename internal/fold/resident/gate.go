package resident

import (
	"sync"
	"sync/atomic"
)

// Gate makes several changes of Maps appear as one. Readers take no lock unless they overlap such a change. The zero
// value is ready for use.
type Gate struct {
	_       [64]byte      // keeps other fields off the readers' cache line
	changes atomic.Uint64 // odd during a change
	mu      sync.RWMutex
	_       [64]byte
}

// Change calls f, which changes Maps. It is for one goroutine at a time.
func (g *Gate) Change(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.changes.Add(1)
	defer g.changes.Add(1)
	f()
}

// Pass waits for a change in progress. It is enough before a single Find: once that has seen a part of a change, later ones
// see all of it.
func (g *Gate) Pass() {
	if g.changes.Load()%2 != 0 {
		g.Read(func() {})
	}
}

// Read calls f, which reads Maps, and calls it again if it overlapped a change. The last call sees no part of a change
// without the rest.
func (g *Gate) Read(f func()) {
	if before := g.changes.Load(); before%2 == 0 {
		if f(); g.changes.Load() == before {
			return
		}
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	f()
}
