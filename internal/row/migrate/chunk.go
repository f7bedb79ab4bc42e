package migrate

import (
	"slices"

	"github.com/typedfold/fold/internal/row/index"
)

// ChunkBytes is the size of the values after which a chunk takes no more keys. The two chunks of a scan share the
// limit of one batch.
const ChunkBytes = index.BatchBytes / 2

// chunk holds the keys of one commit. A scan has two, and fills one while it passes on the other.
type chunk struct {
	keys    []storedKey
	records []byte // see keep
	next    []byte // the store key at which the next chunk begins, or nil
	checked bool   // an interrupted scan has judged its keys
	err     error
}

// addKey appends a key that is empty but for its spare parsed key.
func (c *chunk) addKey() *storedKey {
	c.keys = slices.Grow(c.keys, 1)[:len(c.keys)+1]
	k := &c.keys[len(c.keys)-1]
	*k = storedKey{parsed: k.parsed, checked: c.checked}
	return k
}

// keep returns a copy of a record, which is valid until the chunk is filled again.
func (c *chunk) keep(record []byte) []byte {
	if cap(c.records)-len(c.records) < len(record) { // earlier records stay where they are
		c.records = make([]byte, 0, min(2*cap(c.records), ChunkBytes)+len(record))
	}
	at := len(c.records)
	c.records = append(c.records, record...)
	return slices.Clip(c.records[at:])
}
