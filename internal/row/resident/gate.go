package resident

import (
	"sync"
	"sync/atomic"
)

// Gate makes several changes of Maps appear as one. Readers take no lock unless they overlap such a change. The zero
// value is ready for use.
type Gate struct {
	_           [64]byte              // keeps other fields off the readers' cache line
	changes     atomic.Uint64         // odd during a change
	moves       atomic.Uint64         // odd during a change other than a Replace
	replacement atomic.Pointer[Entry] // has the new value during a Replace
	mu          sync.RWMutex
	_           [64]byte
}

// Change calls f, which changes Maps. It is for one goroutine at a time.
func (g *Gate) Change(f func()) {
	g.begin()
	defer g.end()
	f()
}

// Replace calls an f that only gives one row a new value, under the keys that it has. Pass does not wait for
// it, and Lookup waits only if it finds that value. So f must end with the Map that is read after Pass: a reader that
// finds the new value there will find it everywhere.
func (g *Gate) Replace(value any, f func()) {
	g.lock()
	defer g.unlock()

	g.replacement.Store(&Entry{Value: value})
	defer g.replacement.Store(nil)

	f()
}

func (g *Gate) begin() {
	g.lock()
	g.moves.Add(1)
}

func (g *Gate) end() {
	g.moves.Add(1)
	g.unlock()
}

func (g *Gate) lock() {
	g.mu.Lock()
	g.changes.Add(1)
}

func (g *Gate) unlock() {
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

// Pass waits for a change in progress, other than a Replace. It is enough before a single Find: once that has seen a
// part of a change, later ones see all of it.
func (g *Gate) Pass() {
	if g.moves.Load()%2 != 0 {
		g.Read(func() {})
	}
}

// Read calls f, which reads Maps, and calls it again if it overlapped a change. The last call sees no part of a change
// without the rest.
func (g *Gate) Read(f func()) { g.read(&g.changes, f) }

// Lookup calls f as Read does, and returns its result: the value of one row, or nil. It does not wait for a Replace of
// another row.
func (g *Gate) Lookup(f func() any) (value any) {
	g.read(&g.moves, func() { value = f() })

	if e := g.replacement.Load(); e != nil && e.Value == value {
		g.Read(func() {}) // or the caller's next read might find the old value
	}

	return value
}

// read calls f, and calls it again if it overlapped one of the changes that count counts.
func (g *Gate) read(count *atomic.Uint64, f func()) {
	if before := count.Load(); before%2 == 0 {
		f()
		if count.Load() == before {
			return
		}
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	f()
}
