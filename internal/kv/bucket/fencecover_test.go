package bucket

import (
	"testing"

	"github.com/typedfold/fold/runtime/protocol"
)

func TestFenceCovers(t *testing.T) {
	tail := protocol.FenceTail{Fence: 7, Tail: 100}
	for last, want := range map[uint64]bool{0: false, 99: false, 100: true, 101: true, 163: true, 164: false} {
		if got := FenceCovers(tail, 7, last); got != want {
			t.Errorf("last revision %d: %v", last, got)
		}
	}
	if FenceCovers(tail, 8, 100) {
		t.Error("a write under another record covers this one")
	}
}
