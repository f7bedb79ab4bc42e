package fold

import (
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// rowCounter maintains a table's number of rows. That costs a lookup per changed key, so it starts with the first Count.
// From then on the number is kept in the store.
type rowCounter struct {
	commits *sync.Mutex // held during a commit; guards the rest
	allowed func() bool // false while the fold hydrates: each Count then scans
	table   string      // the message's full name: two tables may share the short one
	// shown is the number for Status, which must not wait for a commit, or -1. A resident table sets it too.
	shown atomic.Int64

	counting bool // deltas are kept
	known    bool // n is the number
	n        int64
	delta    int64 // of the batch that is being committed
}

// load reads the stored count.
func (c *rowCounter) load(g store.Getter) error {
	n, ok, err := rowcodec.LoadCounter(g, rowcodec.MetaCount+c.table)
	c.n, c.counting, c.known = int64(n), ok, ok
	c.shown.Store(-1)
	c.show()
	return err
}

// get returns the number of rows. scan counts them in a snapshot.
func (c *rowCounter) get(s store.Store, scan func(store.Getter) (uint64, error)) (uint64, error) {
	c.commits.Lock()
	if c.known {
		defer c.commits.Unlock()
		return uint64(c.n), nil
	}
	begin := c.allowed() && !c.counting
	snap, err := s.Snapshot()
	if err == nil && begin {
		c.counting, c.n = true, 0
	}
	c.commits.Unlock()
	if err != nil {
		return 0, err
	}
	n, err := scan(snap)
	closeErr := snap.Close()
	if err == nil {
		err = closeErr
	}
	if begin {
		c.commits.Lock()
		defer c.commits.Unlock()
		c.counting, c.known = err == nil, err == nil
		c.n += int64(n)
		c.show()
	}
	return n, err
}

// add counts a change of the commit in progress. The caller holds commits.
func (c *rowCounter) add(change *rowcodec.RowChange) {
	if c.counting && change.After.Exists {
		c.delta++
	}
	if c.counting && change.Before.Exists {
		c.delta--
	}
}

// appendOp appends the op that stores the count, if it is known. The caller holds commits.
func (c *rowCounter) appendOp(ops []store.Op) []store.Op {
	if !c.known {
		return ops
	}
	return append(ops, rowcodec.SetCounter(rowcodec.MetaCount+c.table, uint64(c.n+c.delta)))
}

// applied adds the delta after a successful commit. The caller holds commits.
func (c *rowCounter) applied() {
	c.n, c.delta = c.n+c.delta, 0
	c.show()
}

func (c *rowCounter) show() {
	if c.known {
		c.shown.Store(c.n)
	}
}
