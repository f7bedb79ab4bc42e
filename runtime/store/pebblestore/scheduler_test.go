package pebblestore

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// compactingDB is the part of Pebble that the scheduler calls. It allows one compaction at a time.
type compactingDB struct {
	waiting        atomic.Bool
	calls, granted atomic.Int64
}

func (d *compactingDB) GetAllowedWithoutPermission() int {
	d.calls.Add(1)
	return 1
}

func (d *compactingDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	return d.waiting.Load(), pebble.WaitingCompaction{}
}

func (d *compactingDB) Schedule(grant pebble.CompactionGrantHandle) bool {
	d.waiting.Store(false)
	d.granted.Add(1)
	grant.Done()
	return true
}

func TestSchedulerPollsOnlyWhileACompactionMayWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hydrating atomic.Bool
		db, s := new(compactingDB), newScheduler(&hydrating)
		s.Register(2, db)
		defer s.Unregister()

		hydrating.Store(true)
		db.waiting.Store(true)
		if ok, _ := s.TrySchedule(); ok {
			t.Fatal("a compaction began while the store hydrates")
		}
		time.Sleep(time.Minute)
		hydrating.Store(false) // this does not wake the scheduler
		time.Sleep(time.Second)
		if n := db.granted.Load(); n != 1 {
			t.Fatalf("%d compactions began after the store had hydrated, want 1", n)
		}

		db.calls.Store(0)
		time.Sleep(time.Hour)
		if n := db.calls.Load(); n != 0 {
			t.Errorf("the scheduler called an idle store %d times", n)
		}
	})
}
