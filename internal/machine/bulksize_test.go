package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
)

func TestBulkSizeFollowsTheBacklog(t *testing.T) {
	cfg := machine.Config{MaxUpdates: 40, MaxBytes: 1, BulkUpdates: 500, BulkBytes: 1, BulkParts: 20, MaxFailures: 1}
	for backlog, want := range map[uint64]int{500: 40, 1990: 100, 10_000: 500, 1 << 63: 500} {
		m, _ := machine.New(cfg, kv.CursorAt(1), kv.PendingAudit{})
		r, _ := has[machine.Receive](m.Step(machine.Opened{Head: 1 + backlog, Backlog: backlog}, nil))
		if r.Max != want || !r.Gather {
			t.Errorf("backlog %d: %+v, want to gather %d", backlog, r, want)
		}
	}
}
