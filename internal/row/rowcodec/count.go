package rowcodec

import (
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/store"
)

// RowCounter maintains a table's number of rows. That costs a lookup per changed key, so it starts with the first Count.
// From then on the number is kept in the store.
type RowCounter struct {
	Commits *sync.Mutex // held during a commit; guards the rest
	Allowed func() bool // false while the fold hydrates: each Count then scans
	Table   string      // the message's full name: two tables may share the short one
	// Shown is the number for Status, which must not wait for a commit, or -1. A resident table sets it too.
	Shown atomic.Int64

	counting bool // deltas are kept
	known    bool // n is the number
	n        int64
	delta    int64 // of the batch that is being committed
}

// Load reads the stored count.
func (c *RowCounter) Load(g store.Getter) error {
	n, ok, err := LoadCounter(g, MetaCount+c.Table)
	c.n, c.counting, c.known = int64(n), ok, ok
	c.Shown.Store(-1)
	c.show()
	return err
}

// Get returns the number of rows. scan counts them in a snapshot.
func (c *RowCounter) Get(s store.Store, scan func(store.Getter) (uint64, error)) (uint64, error) {
	c.Commits.Lock()
	if c.known {
		defer c.Commits.Unlock()
		return uint64(c.n), nil
	}
	begin := c.Allowed() && !c.counting
	snap, err := s.Snapshot()
	if err == nil && begin {
		c.counting, c.n = true, 0
	}
	c.Commits.Unlock()
	if err != nil {
		return 0, err
	}
	n, err := scan(snap)
	closeErr := snap.Close()
	if err == nil {
		err = closeErr
	}
	if begin {
		c.Commits.Lock()
		defer c.Commits.Unlock()
		c.counting, c.known = err == nil, err == nil
		c.n += int64(n)
		c.show()
	}
	return n, err
}

// Begin starts the count of a commit, and reports whether Add needs its changes. The caller holds Commits.
func (c *RowCounter) Begin() (counting bool) {
	c.delta = 0
	return c.counting
}

// Add counts a change of the commit in progress. The caller holds Commits.
func (c *RowCounter) Add(change *RowChange) {
	if c.counting && change.After.Exists {
		c.delta++
	}
	if c.counting && change.Before.Exists {
		c.delta--
	}
}

// AppendOp appends the op that stores the count, if it is known. The caller holds Commits.
func (c *RowCounter) AppendOp(ops []store.Op) []store.Op {
	if !c.known {
		return ops
	}
	return append(ops, SetCounter(MetaCount+c.Table, uint64(c.n+c.delta)))
}

// Applied adds the delta after a successful commit. The caller holds Commits.
func (c *RowCounter) Applied() {
	c.n, c.delta = c.n+c.delta, 0
	c.show()
}

func (c *RowCounter) show() {
	if c.known {
		c.Shown.Store(c.n)
	}
}
