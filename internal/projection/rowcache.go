package projection

import (
	"bytes"
	"hash/maphash"
)

// rowCache is a hash table of rows that only grows. Lookups dominate a projection's time, and this one touches two cache
// lines for a short row, where a Go map touches five. It has almost no pointers for the collector to scan.
type rowCache struct {
	seed  maphash.Seed
	slots []uint64 // 32 bits of the hash, then the row's number; 0 if unused. At most half are used.
	pages [][]row
	n     uint32   // rows, which are numbered from 1
	long  [][]byte // the keys and values that do not fit their rows
	bytes int
}

const (
	pageRows = 512
	rowBytes = 64 + 24 // with its slots
)

// row is 64 bytes.
type row struct {
	state
	long       uint32 // one past its position in rowCache.long, or 0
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

func newRowCache() rowCache { return rowCache{seed: maphash.MakeSeed(), slots: make([]uint64, 64)} }

func (c *rowCache) at(n uint32) *row { return &c.pages[n/pageRows][n%pageRows] }

// data returns a row's key and value, which are valid until it is changed.
func (c *rowCache) data(x *row) (key, value []byte) {
	b := x.inline[:x.inlineSize]
	if x.long > 0 {
		b = c.long[x.long-1]
	}
	return b[:x.keyLen], b[x.keyLen:]
}

// setData copies a key and a value into a row.
func (c *rowCache) setData(x *row, key, value []byte) {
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

// find returns the row of a key. If there is none, it adds one in the zero state or returns nil.
func (c *rowCache) find(key []byte, add bool) *row {
	hash, mask := maphash.Bytes(c.seed, key)>>32, uint64(len(c.slots)-1)
	for i := hash & mask; c.slots[i] != 0; i = (i + 1) & mask {
		if c.slots[i]>>32 == hash {
			x := c.at(uint32(c.slots[i]))
			if k, _ := c.data(x); bytes.Equal(k, key) {
				return x
			}
		}
	}
	if !add {
		return nil
	}
	if c.n++; int(c.n/pageRows) == len(c.pages) {
		c.pages = append(c.pages, make([]row, pageRows))
	}
	if old := c.slots; int(c.n) > len(old)/2 {
		c.slots = make([]uint64, 2*len(old))
		for _, slot := range old {
			if slot != 0 {
				c.place(slot)
			}
		}
	}
	c.place(hash<<32 | uint64(c.n))
	c.bytes += rowBytes
	c.setData(c.at(c.n), key, nil)
	return c.at(c.n)
}

func (c *rowCache) place(slot uint64) {
	mask := uint64(len(c.slots) - 1)
	i := slot >> 32 & mask
	for c.slots[i] != 0 {
		i = (i + 1) & mask
	}
	c.slots[i] = slot
}
