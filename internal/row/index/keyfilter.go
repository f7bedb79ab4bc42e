package index

import "hash/maphash"

// A block has 16 bits per key and sets four of them, for about one false positive in 400.
const (
	blockKeys  = 1 << 20
	minKeys    = 1 << 12
	wordKeys   = 64 / 16
	blockWords = blockKeys / wordKeys
	maxBlocks  = 32 // 64 MiB, and 32 million keys
)

// keyFilter is a growing Bloom filter of the keys that a table has received. While a fold hydrates an empty table, it
// saves the lookup of the old row for each new key.
type keyFilter struct {
	seed   maphash.Seed
	blocks [][]uint64
	n      int // keys in the last block
}

func newKeyFilter() *keyFilter { return &keyFilter{seed: maphash.MakeSeed()} }

// expect gives an empty filter a small first block, if that has room for n keys.
func (k *keyFilter) expect(n uint64) {
	for room := uint64(minKeys); len(k.blocks) == 0 && room < blockKeys; room *= 2 {
		if n <= room {
			k.blocks = append(k.blocks, make([]uint64, room/wordKeys))
		}
	}
}

// add adds a key. It returns false if the filter is full, and must not be used any more.
func (k *keyFilter) add(key string) bool {
	if len(k.blocks) == 0 || k.n == len(k.blocks[len(k.blocks)-1])*wordKeys {
		if len(k.blocks) == maxBlocks {
			return false
		}
		k.blocks, k.n = append(k.blocks, make([]uint64, blockWords)), 0
	}
	k.n++
	block := k.blocks[len(k.blocks)-1]
	for _, bit := range k.bits(key) {
		*wordOf(block, bit) |= 1 << (bit % 64)
	}
	return true
}

// isNew reports whether the key has certainly never been added.
func (k *keyFilter) isNew(key string) bool {
	bits := k.bits(key)
	for _, block := range k.blocks {
		set := uint64(1)
		for _, bit := range bits {
			set &= *wordOf(block, bit) >> (bit % 64)
		}
		if set != 0 {
			return false
		}
	}
	return true
}

// wordOf returns the word that holds a position. Positions wrap around in a small block, whose length is a power of two.
func wordOf(block []uint64, bit uint32) *uint64 { return &block[int(bit/64)&(len(block)-1)] }

// bits returns the key's positions in a block.
func (k *keyFilter) bits(key string) (bits [4]uint32) {
	h := maphash.String(k.seed, key)
	first, step := uint32(h), uint32(h>>32)|1
	for i := range bits {
		bits[i] = (first + uint32(i)*step) % (blockWords * 64)
	}
	return bits
}
