package index

import "hash/maphash"

// A block has 16 bits per key and sets four of them, for about one false positive in 400.
const (
	wordKeys = 64 / 16
	// The first block has room for between minKeys and firstKeys keys.
	minKeys, firstKeys = 1 << 12, 1 << 20
	// KeyFilterBytes is the largest size of a KeyFilter. It has room for 32 million keys.
	KeyFilterBytes = 64 << 20
)

// KeyFilter is a growing Bloom filter of the keys that a fold has received. During a table's first load, it
// saves the lookup of the old row for each new key. The fold's tables share one, on one goroutine.
//
// Once it has reached its size, further keys crowd the last block. More of the new keys are then looked up.
type KeyFilter struct {
	seed   maphash.Seed
	blocks [][]uint64
	n      int // keys in the last block
	spare  int // words that further blocks may take
}

// NewKeyFilter returns an empty filter that grows up to a size in bytes.
func NewKeyFilter(size int) *KeyFilter {
	return &KeyFilter{seed: maphash.MakeSeed(), spare: max(size/8, 1)}
}

// expect gives an empty filter a first block that suits n keys.
func (k *KeyFilter) expect(n uint64) {
	if len(k.blocks) == 0 {
		k.grow(int(min(max(n, minKeys), firstKeys))/wordKeys + 1)
	}
}

// grow adds a block of so many words. It takes all that is spare if the rest would be too small for another block.
func (k *KeyFilter) grow(words int) {
	if k.spare < 2*words {
		words = k.spare
	}
	k.blocks = append(k.blocks, make([]uint64, words))
	k.spare -= words
	k.n = 0
}

func (k *KeyFilter) last() []uint64 { return k.blocks[len(k.blocks)-1] }

func (k *KeyFilter) add(key string) {
	k.expect(firstKeys)
	if words := len(k.last()); k.n >= words*wordKeys && k.spare > 0 {
		k.grow(2 * words)
	}
	k.n++
	block := k.last()
	for _, bit := range k.bits(key) {
		*wordOf(block, bit) |= 1 << (bit % 64)
	}
}

// isNew reports whether the key has certainly never been added.
func (k *KeyFilter) isNew(key string) bool {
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

// wordOf returns the word that holds a position. The position's high bits choose it.
func wordOf(block []uint64, bit uint32) *uint64 { return &block[uint64(bit)*uint64(len(block))>>32] }

// bits returns the key's positions in a block.
func (k *KeyFilter) bits(key string) (bits [4]uint32) {
	h := maphash.String(k.seed, key)
	first, step := uint32(h), uint32(h>>32)|1
	for i := range bits {
		bits[i] = first + uint32(i)*step
	}
	return bits
}
