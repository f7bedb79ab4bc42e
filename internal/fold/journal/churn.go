package journal

import (
	"hash/maphash"
	"maps"
	"sync"
	"time"
)

// maxSample is the number of rows above which a Churn halves the share of the keys that it follows.
const maxSample = 2048

// Churn counts the distinct rows of a table that were overwritten or deleted in the last hour. Above maxSample it estimates
// them, to about 3%. The zero value is ready to use, and it is safe for concurrent use.
type Churn struct {
	mu     sync.Mutex
	seed   maphash.Seed
	halved int                   // it follows the keys whose hashes begin with that many zero bits
	rows   map[uint64]lastChange // by hash
}

type lastChange struct {
	unixNano          int64
	removed, unmarked bool
}

// Note notes a change at a server time, or now if that is 0. unmarked is as in Entry.
func (c *Churn) Note(key string, removed, unmarked bool, unixNano int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rows == nil {
		c.rows, c.seed = map[uint64]lastChange{}, maphash.MakeSeed()
	}
	hash := maphash.String(c.seed, key)
	if !c.follows(hash) {
		return
	}
	if unixNano == 0 {
		unixNano = time.Now().UnixNano()
	}
	c.rows[hash] = (lastChange{unixNano, removed, unmarked})
	if len(c.rows) > maxSample {
		c.halved++
		maps.DeleteFunc(c.rows, func(hash uint64, _ lastChange) bool { return !c.follows(hash) })
	}
}

func (c *Churn) follows(hash uint64) bool { return hash>>(64-c.halved) == 0 }

// Changed counts the rows that changed in a time. Last is when the latest did.
type Changed struct {
	Overwritten, Removed uint64
	Unmarked             uint64 // of those removed
	Last                 time.Time
}

// Count returns the changes of the last minute and of the last hour.
func (c *Churn) Count() (minute, hour Changed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for hash, row := range c.rows {
		switch at := time.Unix(0, row.unixNano); {
		case now.Sub(at) > time.Hour:
			delete(c.rows, hash)
		case now.Sub(at) <= time.Minute:
			minute.add(at, row, 1<<c.halved)
			fallthrough
		default:
			hour.add(at, row, 1<<c.halved)
		}
	}
	if len(c.rows) == 0 {
		c.rows, c.halved = nil, 0
	}
	return minute, hour
}

func (c *Changed) add(at time.Time, row lastChange, n uint64) {
	if row.unmarked {
		c.Unmarked += n
	}
	if row.removed {
		c.Removed += n
	} else {
		c.Overwritten += n
	}
	if at.After(c.Last) {
		c.Last = at
	}
}
