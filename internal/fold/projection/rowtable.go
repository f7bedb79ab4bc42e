package projection

import (
	"bytes"
	"hash/maphash"
)

// rowTable is a hash table of rows that only grows. Lookups dominate a projection's time. This one waits for memory once for a
// short row, because its tags stay in the CPU's cache. It has almost no pointers for the collector to scan.
type rowTable struct {
	seed  maphash.Seed
	tags  []uint8 // a byte of the hash of each row, or 0 if it is unused
	rows  []row
	n     int
	long  [][]byte // the keys and values that do not fit their rows
	bytes int      // allocated
}

// rowBytes is the memory of a row and its tag.
const rowBytes = 64 + 1

// row is 64 bytes.
type row struct {
	state
	long       uint32 // one past its position in rowTable.long, or 0
	keyLen     uint16
	inlineSize uint8
	inline     [33]byte // key, then value
}

type state struct {
	revision    uint64 // of the record that wrote it in this flush, or 0
	unixNano    int64
	contentType uint32 // position in Rows.contentTypes
	loaded      bool
	exists      bool
}

func newRowTable() rowTable {
	const size = 16
	return rowTable{seed: maphash.MakeSeed(), tags: make([]uint8, size), rows: make([]row, size), bytes: size * rowBytes}
}

// data returns a row's key and value, which are valid until it is changed.
func (c *rowTable) data(x *row) (key, value []byte) {
	b := x.inline[:x.inlineSize]
	if x.long > 0 {
		b = c.long[x.long-1]
	}
	return b[:x.keyLen], b[x.keyLen:]
}

// setData copies a key and a value into a row.
func (c *rowTable) setData(x *row, key, value []byte) {
	x.keyLen = uint16(len(key))
	if x.long == 0 && len(key)+len(value) <= len(x.inline) {
		x.inlineSize = uint8(len(append(append(x.inline[:0], key...), value...)))
		return
	}
	if x.long == 0 {
		c.long, c.bytes = append(c.long, nil), c.bytes+24
		x.long = uint32(len(c.long))
	}
	b := &c.long[x.long-1]
	c.bytes -= cap(*b)
	*b = append(append((*b)[:0], key...), value...)
	c.bytes += cap(*b)
}

// find returns the row of a key, or nil.
func (c *rowTable) find(key []byte) *row {
	i, tag := c.home(key)
	for ; c.tags[i] != 0; i = c.next(i) {
		if c.tags[i] == tag {
			if k, _ := c.data(&c.rows[i]); bytes.Equal(k, key) {
				return &c.rows[i]
			}
		}
	}
	return nil
}

// home returns the first place for a key, and its tag. Places keep their order when the table grows.
func (c *rowTable) home(key []byte) (int, uint8) {
	hash := maphash.Bytes(c.seed, key)
	return int(((hash >> 32) * uint64(len(c.tags))) >> 32), max(uint8(hash), 1)
}

func (c *rowTable) next(i int) int {
	if i++; i == len(c.tags) {
		return 0
	}
	return i
}

// place returns an unused row for a key.
func (c *rowTable) place(key []byte) *row {
	i, tag := c.home(key)
	for c.tags[i] != 0 {
		i = c.next(i)
	}
	c.tags[i] = tag
	return &c.rows[i]
}

// add returns a new row in the zero state. The table must not be full.
func (c *rowTable) add(key []byte) *row {
	x := c.place(key)
	c.n++
	c.setData(x, key, nil)
	return x
}

func (c *rowTable) full() bool { return c.n >= len(c.rows)-len(c.rows)/8 }

// grow moves the rows to a larger table. It doubles, but grows by as little as an eighth to stay within limit bytes. The old
// rows keep their keys.
func (c *rowTable) grow(limit int) {
	tags, rows := c.tags, c.rows
	more := min(max((limit-c.bytes)/rowBytes, len(rows)/8), len(rows))
	c.tags, c.rows, c.bytes = make([]uint8, len(tags)+more), make([]row, len(rows)+more), c.bytes+more*rowBytes
	for i, tag := range tags {
		if tag != 0 {
			key, _ := c.data(&rows[i])
			*c.place(key) = rows[i]
		}
	}
}

// moved returns the place of a row from before grow.
func (c *rowTable) moved(x *row) *row {
	key, _ := c.data(x)
	return c.find(key)
}
