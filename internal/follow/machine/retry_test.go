package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// TestFailuresCountOneStage: earlier failures of the hooks don't count against the store.
func TestFailuresCountOneStage(t *testing.T) {
	cfg := machine.Config{HasStore: true, MaxUpdates: 10, MaxBytes: 100, BulkUpdates: 10, BulkBytes: 100, QueueUpdates: 10, QueueBytes: 100, MaxFailures: 3}
	m, effects := machine.New(cfg, kv.CursorAt(5), kv.PendingAudit{})
	effects = flushOnce(t, m, effects, machine.Opened{Head: 6}, machine.Received{Batch: machine.Batch{ID: 1, Updates: 1, High: kv.Revision(6)}})
	for range 2 {
		effects = flushOnce(t, m, effects, machine.HooksDone{Err: errBoom}, machine.TimerFired{Timer: machine.TimerRetry})
	}
	effects = flushOnce(t, m, effects, machine.HooksDone{}, machine.StoreDone{Err: errBoom})
	if stop, ok := has[machine.Stop](effects); ok {
		t.Fatalf("the store's first failure stops: %v", stop.Err)
	}
	if arm, ok := has[machine.Arm](effects); !ok || arm.Attempt != 0 || m.Failures() != 1 {
		t.Errorf("the store's first failure armed %+v and is number %d", arm, m.Failures())
	}
}

// TestReopenPauseResetsAfterAReceive: the pause before a new watch grows while none delivers, and is reset by one that does.
func TestReopenPauseResetsAfterAReceive(t *testing.T) {
	cfg := machine.Config{MaxUpdates: 10, MaxBytes: 100, BulkUpdates: 10, BulkBytes: 100, QueueUpdates: 10, QueueBytes: 100, MaxFailures: 3}
	m, effects := machine.New(cfg, kv.CursorAt(5), kv.PendingAudit{})
	fails := func(attempt int) {
		t.Helper()
		effects = flushOnce(t, m, effects, machine.OpenFailed{Err: errBoom})
		if arm, ok := has[machine.Arm](effects); !ok || arm.Timer != machine.TimerOpen || arm.Attempt != attempt {
			t.Errorf("armed %+v, want attempt %d", arm, attempt)
		}
		effects = flushOnce(t, m, effects, machine.TimerFired{Timer: machine.TimerOpen})
	}
	for attempt := range 3 {
		fails(attempt)
	}
	received := machine.Received{Batch: machine.Batch{ID: 1, Updates: 1, High: kv.Revision(6)}}
	effects = flushOnce(t, m, effects, machine.Opened{Head: 6}, received, machine.HooksDone{}, machine.WatchEnded{Err: errBoom})
	if arm, ok := has[machine.Arm](effects); !ok || arm.Attempt != 0 {
		t.Errorf("after a watch that delivered: armed %+v, want attempt 0", arm)
	}
}

func TestTransientFailuresDoNotCount(t *testing.T) {
	cfg := machine.Config{HasStore: true, MaxUpdates: 10, MaxBytes: 100, BulkUpdates: 10, BulkBytes: 100, MaxFailures: 2}
	m, effects := machine.New(cfg, kv.CursorAt(5), kv.PendingAudit{})
	retry := machine.TimerFired{Timer: machine.TimerRetry}
	flushOnce(t, m, effects, machine.Opened{Head: 6}, machine.Received{Batch: machine.Batch{ID: 1, Updates: 1, High: kv.Revision(6)}},
		machine.HooksDone{Err: errBoom, Transient: true}, retry, machine.HooksDone{})
	for range 5 {
		flushOnce(t, m, nil, machine.StoreDone{Err: errBoom, Transient: true}, retry)
	}
	if _, ok := has[machine.ApplyStore](flushOnce(t, m, nil, machine.StoreDone{Err: errBoom}, retry)); !ok {
		t.Fatal("no retry after the first failure that counts")
	}
	if _, ok := has[machine.Stop](flushOnce(t, m, nil, machine.StoreDone{Err: errBoom})); !ok {
		t.Error("no stop after the second failure that counts")
	}
}

func TestDrainSkipsTheWindowOnlyForWhatWasReceived(t *testing.T) {
	cfg := machine.Config{Windowed: true, MaxUpdates: 3, MaxBytes: 100, QueueUpdates: 10, MaxFailures: 2}
	m, effects := machine.New(cfg, kv.CursorAt(5), kv.PendingAudit{})
	received := func(rev uint64, n int) machine.Input {
		return machine.Received{Batch: machine.Batch{ID: rev, Updates: n, High: kv.Revision(rev)}}
	}
	flushOnce(t, m, effects, machine.Opened{Head: 5}, received(8, 3), received(10, 2), received(12, 2), machine.Drain{})
	for _, want := range []uint64{10, 12} {
		if run, ok := has[machine.RunHooks](flushOnce(t, m, nil, machine.HooksDone{})); !ok || run.Flush.Cursor.Revision() != want {
			t.Fatalf("flush %+v, want one up to revision %d", run, want)
		}
	}
	if _, ok := has[machine.RunHooks](flushOnce(t, m, nil, machine.HooksDone{}, received(13, 1))); ok {
		t.Error("a later update does not wait for its window")
	}
}
