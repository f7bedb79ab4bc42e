package rowfile

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

var le = binary.LittleEndian

// A record is a checksum of 8 bytes, the lengths of its key and value in 2 bytes each, the key and the value.
type record []byte

const (
	headBytes = 12
	maxRecord = 1<<sizeBits - 1
	// maxKey is the longest key that has a record.
	maxKey = 32 << 10
	// These lengths mark a record without a value.
	deleted, tooLarge = 0xFFFF, 0xFFFE
)

// appendRecord appends a record whose checksum is not set yet.
func appendRecord(dst, key, value []byte, remove bool) []byte {
	length := len(value)
	if remove {
		length, value = deleted, nil
	} else if headBytes+len(key)+len(value) > maxRecord {
		length, value = tooLarge, nil
	}
	dst = le.AppendUint16(le.AppendUint16(le.AppendUint64(dst, 0), uint16(len(key))), uint16(length))
	return append(append(dst, key...), value...)
}

// first returns the first of some records.
func first(records []byte) record { return records[:record(records).size()] }

// size returns the length of the record that r begins with. It reads only the head.
func (r record) size() int {
	n := headBytes + int(le.Uint16(r[8:]))
	if r.length() < tooLarge {
		n += r.length()
	}
	return n
}

func (r record) key() []byte   { return r[headBytes:][:le.Uint16(r[8:])] }
func (r record) length() int   { return int(le.Uint16(r[10:])) }
func (r record) value() []byte { return r[headBytes+len(r.key()):] }

// checksum also covers the file and the offset, so that a record is valid in one place only.
func (r record) checksum(seed uint64, off int64) uint64 {
	return xxhash.Sum64(r[8:]) ^ seed ^ uint64(off)
}

// A slot has a record's offset, its size, and some bits of its key's hash. An empty slot is 0.
type slot uint64

const (
	tagBits, sizeBits, offsetBits = 11, 16, 37

	slotBytes   = 8
	bucketBytes = 32 * slotBytes
	// A file is built with fewRows in the average bucket, and again at manyRows, when one bucket in 200 has overflowed.
	fewRows, manyRows = 12, 20
)

// bucketsFor returns the number of buckets of a new file.
func bucketsFor(rows int64) int64 { return rows/fewRows + 16 }

func newSlot(hash uint64, off int64, size int) slot {
	return slot(off)<<(sizeBits+tagBits) | slot(size)<<tagBits | slot(hash).tag()
}

func (s slot) tag() slot     { return s & (1<<tagBits - 1) }
func (s slot) size() int     { return int(s >> tagBits & maxRecord) }
func (s slot) offset() int64 { return int64(s >> (sizeBits + tagBits)) }

// freeSlot returns the offset of a bucket's first empty slot, or -1.
func freeSlot(bucket []byte) int {
	for at := 0; at < bucketBytes; at += slotBytes {
		if le.Uint64(bucket[at:]) == 0 {
			return at
		}
	}
	return -1
}

// closed is the checksum of a bucket that is being written or has overflowed. Its keys are read from the store.
const closed = 0

func bucketSum(bucket []byte) uint64 { return xxhash.Sum64(bucket[:bucketBytes]) | 1 }
