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
	g.begin()
	defer g.end()
	f()
}

func (g *Gate) begin() {
	g.mu.Lock()
	g.changes.Add(1)
}

func (g *Gate) end() {
	g.changes.Add(1)
	g.mu.Unlock()
}

// Part is the part of a change that is behind one gate.
type Part struct {
	Gate   *Gate
	Change func()
}

// ChangeAll makes changes behind different gates appear as one: a reader that has seen one part sees the others too. The parts run
// concurrently, so that a reader waits only for the one behind its gate.
func ChangeAll(parts []Part) {
	if len(parts) == 1 {
		parts[0].Gate.Change(parts[0].Change)
		return
	}
	for _, p := range parts {
		p.Gate.begin()
	}
	var wg sync.WaitGroup
	for _, p := range parts {
		wg.Go(func() {
			defer p.Gate.end()
			p.Change()
		})
	}
	wg.Wait()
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
		f()
		if g.changes.Load() == before {
			return
		}
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	f()
}
