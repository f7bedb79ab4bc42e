package blockmap

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/golang/snappy"

	"github.com/typedfold/fold/runtime/store"
)

// block is an immutable run of at least one entry.
//
// Its data has the length of the keys' section in four bytes, that section, and the values. For each entry the section
// has three uvarints, and then the key without the prefix that it shares with the one before. The uvarints are the
// lengths of that prefix, of the rest of the key, and of the value.
type block struct {
	first      []byte // the first key
	data       []byte
	compressed bool
	// single is true if first is the only key, as for a large value. A lookup of another key then needs no data.
	single bool
	// changed counts the bytes that were written since the last attempt to compress the entries.
	changed int32
}

const (
	headerBytes = 4
	// blockOverhead is about what a block takes in the tree.
	blockOverhead = 100
)

func (b block) memory() int { return cap(b.first) + cap(b.data) + blockOverhead }

type entry struct{ key, value []byte }

func (e entry) size() int { return len(e.key) + len(e.value) }

func sizeOf(entries []entry) (n int) {
	for _, e := range entries {
		n += e.size()
	}
	return n
}

// encode returns the uncompressed data of a block. It overwrites buf.
func encode(buf []byte, entries []entry) []byte {
	buf = append(buf[:0], make([]byte, headerBytes)...)
	var previous []byte
	for _, e := range entries {
		shared := sharedPrefix(previous, e.key)
		buf = binary.AppendUvarint(buf, uint64(shared))
		buf = binary.AppendUvarint(buf, uint64(len(e.key)-shared))
		buf = binary.AppendUvarint(buf, uint64(len(e.value)))
		buf, previous = append(buf, e.key[shared:]...), e.key
	}
	binary.LittleEndian.PutUint32(buf, uint32(len(buf)-headerBytes))
	for _, e := range entries {
		buf = append(buf, e.value...)
	}
	return buf
}

func sharedPrefix(a, b []byte) (n int) {
	const word = 8
	most := min(len(a), len(b))
	for n+word <= most && [word]byte(a[n:]) == [word]byte(b[n:]) {
		n += word
	}
	for n < most && a[n] == b[n] {
		n++
	}
	return n
}

// scanner reads the entries of uncompressed data in order.
type scanner struct {
	data                    []byte
	keyAt, keysEnd, valueAt int
}

func scan(data []byte) scanner {
	end := headerBytes + int(binary.LittleEndian.Uint32(data))
	return scanner{data: data, keyAt: headerBytes, keysEnd: end, valueAt: end}
}

func (s *scanner) more() bool { return s.keyAt < s.keysEnd }

// length reads a uvarint. Unlike binary.Uvarint, it trusts the data.
func (s *scanner) length() (n int) {
	for shift := uint(0); ; shift += 7 {
		c := s.data[s.keyAt]
		s.keyAt++
		n |= int(c&0x7F) << (shift & 63)
		if c < 0x80 {
			return n
		}
	}
}

func (s *scanner) next() (shared int, suffix, value []byte) {
	shared, suffixLen, valueLen := s.length(), s.length(), s.length()
	keyEnd, valueEnd := s.keyAt+suffixLen, s.valueAt+valueLen
	suffix, value = s.data[s.keyAt:keyEnd], s.data[s.valueAt:valueEnd:valueEnd]
	s.keyAt, s.valueAt = keyEnd, valueEnd
	return shared, suffix, value
}

// location has the offsets of a value and of its length in uncompressed data.
type location struct{ lengthAt, lengthEnd, valueAt, valueEnd int }

func locate(data, key []byte) (location, bool) {
	matched := 0 // the bytes that key shares with the entry before
	s := scan(data)
	for s.more() {
		shared, suffixLen := s.length(), s.length()
		lengthAt := s.keyAt
		valueLen := s.length()
		if shared < matched { // this entry is past key
			break
		}
		if shared == matched {
			matched += sharedPrefix(data[s.keyAt:][:suffixLen], key[matched:])
			if matched == len(key) && matched == shared+suffixLen {
				return location{lengthAt, s.keyAt, s.valueAt, s.valueAt + valueLen}, true
			}
		}
		s.keyAt, s.valueAt = s.keyAt+suffixLen, s.valueAt+valueLen
	}
	return location{}, false
}

// find returns the value of key in uncompressed data.
func find(data, key []byte) ([]byte, bool) {
	at, found := locate(data, key)
	return data[at.valueAt:at.valueEnd:at.valueEnd], found
}

// withValue returns a copy of b in which an existing key has a new value. That is faster than decoding and encoding it.
// It reports false if the block needs more than that.
func (b block) withValue(e entry) (block, bool) {
	changed := int(b.changed) + e.size()
	if b.data == nil || b.compressed || changed >= retryBytes {
		return b, false
	}
	at, found := locate(b.data, e.key)
	length := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), uint64(len(e.value)))
	if !found || len(length) != at.lengthEnd-at.lengthAt {
		return b, false
	}
	b.data, b.changed = bytes.Join([][]byte{b.data[:at.valueAt], e.value, b.data[at.valueEnd:]}, nil), int32(changed)
	copy(b.data[at.lengthAt:], length)
	return b, true
}

// decoder has the buffers for reading one block. A result is valid until the next call.
type decoder struct {
	data, keys []byte
	entries    []entry
}

var decoders = sync.Pool{New: func() any { return new(decoder) }}

// Close returns d to the pool.
func (d *decoder) Close() error {
	decoders.Put(d)
	return nil
}

func (d *decoder) uncompress(b block) (_ []byte, err error) {
	if !b.compressed {
		return b.data, nil
	}
	if d.data, err = snappy.Decode(d.data[:cap(d.data)], b.data); err != nil {
		return nil, fmt.Errorf("%w: a block in memory: %w", store.ErrCorrupt, err)
	}
	return d.data, nil
}

// decode returns the entries of b, or none for the zero block.
func (d *decoder) decode(b block) ([]entry, error) {
	data, err := d.uncompress(b)
	if data == nil {
		return nil, err
	}
	keys, entries := d.keys[:0], d.entries[:0]
	var key []byte
	for s := scan(data); s.more(); {
		shared, suffix, value := s.next()
		at := len(keys)
		keys = append(append(keys, key[:shared]...), suffix...)
		key = keys[at:len(keys):len(keys)]
		entries = append(entries, entry{key, value})
	}
	d.keys, d.entries = keys, entries
	return entries, nil
}
