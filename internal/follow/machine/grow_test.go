package machine_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

func TestAFailingFlushGrowsUpToItsLimit(t *testing.T) {
	m, _ := machine.New(machine.Config{MaxUpdates: 1, MaxBytes: 1, BulkUpdates: 4, BulkBytes: 1, MaxFailures: 9, GrowAfter: 2}, kv.Cursor{}, kv.PendingAudit{})
	var flush machine.Flush
	var received uint64
	// step answers every Receive at once. The third update has a reason for an audit.
	var step func(machine.Input)
	step = func(in machine.Input) {
		for _, e := range m.Step(in, nil) {
			switch e := e.(type) {
			case machine.RunHooks:
				flush = e.Flush
			case machine.Receive:
				received++
				b := machine.Batch{ID: received, Updates: 1, High: kv.Revision(received)}
				if received == 3 {
					b.AuditReasons = kv.AuditMarkers
				}
				step(machine.Received{Batch: b})
			}
		}
	}
	step(machine.Opened{})
	step(machine.Injected{Batch: machine.Batch{ID: 99}})
	retry := func(want ...uint64) {
		t.Helper()
		step(machine.HooksDone{Err: errors.New("bad row")})
		step(machine.TimerFired{Timer: machine.TimerRetry})
		if !slices.Equal(flush.Batches, want) {
			t.Fatalf("the retry has the batches %v, want %v", flush.Batches, want)
		}
	}
	retry(1)
	retry(1, 2, 3, 4)
	retry(1, 2, 3, 4)
	if flush.Cursor.Revision() != 4 || flush.PendingAudit.Why != kv.AuditMarkers || received != 5 || m.Growing() {
		t.Errorf("after %d updates the flush is %+v; growing: %t", received, flush, m.Growing())
	}
	step(machine.HooksDone{})
	retry(99)
	retry(99)
}
