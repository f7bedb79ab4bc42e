package jslog

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestSizesEndWhenAPurgeOvertakesThem(t *testing.T) {
	r := newReadable(t)
	r.write(sizesAtOnce + 20)

	taken := 0
	testkit.Must(t, r.log.Sizes(r.ctx, func(seq, _ uint64) bool {
		if taken++; taken == sizesAtOnce {
			testkit.Must(t, r.log.PurgeBefore(r.ctx, seq+10))
		}
		return true
	}))
	if taken != sizesAtOnce {
		t.Errorf("got %d sizes, want %d", taken, sizesAtOnce)
	}
}
