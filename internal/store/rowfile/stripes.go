package rowfile

import (
	"math/bits"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// minStripes is the number of stripes until a commit has more than largeCommit writes.
	minStripes  = 8 << 10
	largeCommit = minStripes / 16
	// After that there is one stripe for each bufferBytesPerStripe of Config.BufferBytes.
	bufferBytesPerStripe = 256
	// maxStripes keeps a stripe's index within the bits of a hash that a groups.Ref has.
	maxStripes = 1 << 16
)

// stripes gives an upper bound for the last commit that wrote a key.
//
// A commit stores its number in two stripes for each of its keys, and the bound is the lower of the two. A key that was
// not written is read from the store while other writes have marked both of its stripes. So there must be several
// stripes for each write that waits for the file.
//
// One goroutine writes, and any number read.
type stripes struct {
	commits atomic.Pointer[[]atomic.Uint64] // its length is a power of two
}

func (s *stripes) init() { s.commits.Store(new(make([]atomic.Uint64, minStripes))) }

// grow raises the number of stripes to n, rounded down to a power of two and at most maxStripes. It changes no bound.
func (s *stripes) grow(n int) {
	old := *s.commits.Load()
	if n = min(n, maxStripes); n < 2*len(old) {
		return
	}

	commits := make([]atomic.Uint64, 1<<(bits.Len(uint(n))-1))
	for i := range commits {
		commits[i].Store(old[i%len(old)].Load())
	}

	s.commits.Store(&commits)
}

// of returns the stripes of the key with that hash.
func (s *stripes) of(hash uint64) (first, second *atomic.Uint64) {
	commits := *s.commits.Load()
	mask := uint64(len(commits) - 1)

	return &commits[hash&mask], &commits[hash>>32&mask]
}

// mark records that commit n writes the key with that hash.
func (s *stripes) mark(hash, n uint64) {
	first, second := s.of(hash)
	first.Store(n)
	second.Store(n)
}

// markAll records that commit n may write any key.
func (s *stripes) markAll(n uint64) {
	commits := *s.commits.Load()
	for i := range commits {
		commits[i].Store(n)
	}
}

// unchanged reports whether no commit after done has begun to write the key with that hash. It may report false for
// a key that is unchanged.
func (s *stripes) unchanged(hash, done uint64) bool {
	first, second := s.of(hash)

	return protocol.MayCache(first.Load(), done) || protocol.MayCache(second.Load(), done)
}
