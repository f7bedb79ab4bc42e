package index

import "hash/maphash"

// A block has 16 bits per key and sets four of them, for about one false positive in 400.
const (
	blockKeys  = 1 << 20
	blockWords = blockKeys * 16 / 64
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

// add adds a key. It returns false if the filter is full, and must not be used any more.
func (k *keyFilter) add(key string) bool {
	if len(k.blocks) == 0 || k.n == blockKeys {
		if len(k.blocks) == maxBlocks {
			return false
		}
		k.blocks, k.n = append(k.blocks, make([]uint64, blockWords)), 0
	}
	k.n++
	block := k.blocks[len(k.blocks)-1]
	for _, bit := range k.bits(key) {
		block[bit/64] |= 1 << (bit % 64)
	}
	return true
}

// isNew reports whether the key has certainly never been added.
func (k *keyFilter) isNew(key string) bool {
	bits := k.bits(key)
	for _, block := range k.blocks {
		set := uint64(1)
		for _, bit := range bits {
			set &= block[bit/64] >> (bit % 64)
		}
		if set != 0 {
			return false
		}
	}
	return true
}

// bits returns the key's positions in a block.
func (k *keyFilter) bits(key string) (bits [4]uint32) {
	h := maphash.String(k.seed, key)
	first, step := uint32(h), uint32(h>>32)|1
	for i := range bits {
		bits[i] = (first + uint32(i)*step) % (blockWords * 64)
	}
	return bits
}
