package rowcache

import (
	"encoding/binary"
	"sync"
)

const (
	// A slot of the index is 16 bits of a hash above an entry's position. 0 is an empty slot.
	slotBytes    = 8
	positionBits = 48
	// A hash selects a bucket of 16 slots.
	bucketBytes = 16 * slotBytes
	// indexShare of a ring's memory is index, which suits entries of 60 bytes and more.
	indexShare = 8
	// lengthBytes precede each entry.
	lengthBytes = 4
	// An entry can take up to this share of a ring.
	entryShare = 8
	// A log is made of chunks of up to this size, and no entry spans two.
	maxChunk = 2 * maxRow

	cacheLine = 64
)

// ring is one shard of a Cache: a circular log of entries, where new ones overwrite the oldest, and a hash index into it.
// It compares hashes only. Its methods need mu.
type ring struct {
	mu sync.Mutex
	// head is the position of the next entry. Positions begin at size and only grow.
	head uint64
	_    [cacheLine]byte // a lock on another core must not evict the fields that only reset writes

	index []byte
	// log begins with the ring's first chunk. The chunks of all rings alternate, so that the used memory is contiguous.
	log                 []byte
	size, chunk, stride uint64 // stride is from one chunk to the next
	_                   [cacheLine]byte
}

// reset makes r number i of n rings that share mem.
func (r *ring) reset(mem []byte, i, n int) {
	index := len(mem) / n / indexShare / bucketBytes * bucketBytes
	log := len(mem)/n - index
	chunks := log/maxChunk + 1
	chunk := log / chunks
	r.index, r.log = mem[i*index:][:index], mem[n*index+i*chunk:]
	r.size, r.chunk, r.stride = uint64(chunks*chunk), uint64(chunk), uint64(n*chunk)
	r.head = r.size
}

// used returns how many bytes of the log have been written.
func (r *ring) used() int { return int(min(r.head-r.size, r.size)) }

// at returns the bytes from a position to the end of its chunk.
func (r *ring) at(position uint64) []byte {
	position %= r.size
	return r.log[position/r.chunk*r.stride:][position%r.chunk : r.chunk]
}

func position(slot []byte) uint64 { return binary.LittleEndian.Uint64(slot) & (1<<positionBits - 1) }

func (r *ring) bucket(hash uint64) []byte {
	i := uint64(uint32(hash)) * uint64(len(r.index)/bucketBytes) >> 32
	return r.index[i*bucketBytes:][:bucketBytes]
}

// find returns the slot of a hash, or nil. A bucket never has two slots with the same hash bits.
func (r *ring) find(hash uint64) []byte {
	if r.used() == 0 {
		return nil
	}
	for b := r.bucket(hash); len(b) > 0; b = b[slotBytes:] {
		if s := binary.LittleEndian.Uint64(b); s != 0 && s>>positionBits == hash>>positionBits {
			return b[:slotBytes]
		}
	}
	return nil
}

// get appends the entry of a hash to dst. An entry that is about to be overwritten is written again, so hot ones stay.
func (r *ring) get(dst []byte, hash uint64) []byte {
	slot := r.find(hash)
	if slot == nil {
		return dst
	}
	at, size := position(slot), r.size
	if r.head-at > size {
		return dst
	}
	entry, from := r.at(at), len(dst)
	dst = append(dst, entry[lengthBytes:][:binary.LittleEndian.Uint32(entry)]...)
	if r.head-at > size-size/entryShare {
		r.put(hash, dst[from:])
	}
	return dst
}

func (r *ring) put(hash uint64, entry []byte) {
	n, size := uint64(lengthBytes+len(entry)), r.size
	if n > min(size/entryShare, r.chunk) || len(r.index) == 0 {
		return
	}
	if r.head+size >= 1<<positionBits {
		clear(r.index)
		r.head = size
	}
	slot := r.find(hash)
	if slot == nil {
		slot = oldest(r.bucket(hash))
	}
	if rest := uint64(len(r.at(r.head))); rest < n {
		r.head += rest
	}
	to := r.at(r.head)
	binary.LittleEndian.PutUint32(to, uint32(len(entry)))
	copy(to[lengthBytes:], entry)
	binary.LittleEndian.PutUint64(slot, hash>>positionBits<<positionBits|r.head)
	r.head += n
}

// oldest returns the first empty slot of a bucket, or else that of the oldest entry.
func oldest(bucket []byte) []byte {
	slot := bucket
	for b := bucket; len(b) > 0; b = b[slotBytes:] {
		if position(b) < position(slot) {
			slot = b
		}
	}
	return slot
}

func (r *ring) remove(hash uint64) { clear(r.find(hash)) }
