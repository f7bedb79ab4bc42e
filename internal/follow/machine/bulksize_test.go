package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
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

func TestASmallerFirstLoadIsBulkWithinTheOrdinaryBounds(t *testing.T) {
	cfg := machine.Config{
		HasStore: true, MaxUpdates: 40, MaxBytes: 1, MaxFailures: 1,
		BulkUpdates: 500, BulkBytes: 8, BulkParts: 20, FirstBulkUpdates: 160,
	}
	for _, c := range []struct {
		from    kv.Cursor
		backlog uint64
		bulk    bool
	}{{kv.Cursor{}, 159, false}, {kv.Cursor{}, 160, true}, {kv.CursorAt(1), 160, false}} {
		m, _ := machine.New(cfg, c.from, kv.PendingAudit{})
		got, _ := has[machine.Receive](m.Step(machine.Opened{Head: 1 + c.backlog, Backlog: c.backlog}, nil))
		if want := (machine.Receive{Max: 40, MaxBytes: 1, Gather: c.bulk}); got != want {
			t.Errorf("a backlog of %d from %v: %+v, want %+v", c.backlog, c.from, got, want)
		}
	}
}
