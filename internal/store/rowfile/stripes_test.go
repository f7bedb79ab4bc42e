package rowfile

import (
	"fmt"
	"math"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/runtime/store"
)

func TestStripesKeepTheirMarksAsTheyGrow(t *testing.T) {
	var s stripes
	s.init()

	var keys [][]byte
	for _, size := range []int{0, minStripes + 1, 3 * minStripes, math.MaxInt, math.MaxInt} {
		for range 100 {
			keys = append(keys, fmt.Append(nil, "d", len(keys)))
			s.mark(xxhash.Sum64(keys[len(keys)-1]), uint64(len(keys)))
		}

		s.grow(size)

		for i, key := range keys {
			commit := uint64(i + 1)
			for _, hash := range []uint64{xxhash.Sum64(key), uint64(groups.RefOf(key))} {
				if s.unchanged(hash, commit-1) {
					t.Fatalf("after grow(%d), %s is unchanged since commit %d; want changed", size, key, commit-1)
				}
			}
		}
	}
}

func TestLargeCommitLeavesOtherRowsInTheFile(t *testing.T) {
	const changed, others = 4096, 1000

	inBubble(t, func(t *testing.T, s *mapStore) {
		s.close()
		s.cfg.BufferBytes = 16 << 20
		s.open()

		var ops []store.Op
		for i := range changed + others {
			ops = append(ops, put(i, "old"))
		}

		s.commit(ops...)
		if n := len(*s.written.commits.Load()); n != minStripes {
			t.Errorf("a first load leaves %d stripes, want %d", n, minStripes)
		}

		if err := s.Settle(t.Context()); err != nil {
			t.Fatal(err)
		}

		s.commit(ops[:changed]...) // waits for the file, since the bubble's clock stands still

		countInFile := func(ops []store.Op) (n int) {
			for _, op := range ops {
				var v store.Value
				if _, ok := s.Get(op.Key, math.MaxUint64, &v); ok {
					n++
				}
				v.Release()
			}

			return n
		}

		if got := countInFile(ops[:changed]); got != 0 {
			t.Errorf("the file answers for %d changed rows, want 0", got)
		}

		if got, want := countInFile(ops[changed:]), others*97/100; got < want {
			t.Errorf("the file answers for %d of %d unchanged rows, want at least %d", got, others, want)
		}
	})
}
