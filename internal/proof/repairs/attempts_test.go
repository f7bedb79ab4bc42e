package repairs

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// createdIn returns the log's creation time that a batch commits, or 0.
func createdIn(t *testing.T, b *store.Batch) int64 {
	t.Helper()
	for _, op := range b.Ops {
		if string(op.Key) != string(store.MetaKey(store.MetaLog)) {
			continue
		}
		i, err := kv.ParseLogIdentity(op.Value)
		if err != nil {
			t.Error(err)
		}
		return i.CreatedUnixNano
	}
	return 0
}

// TestLogAndCursorMoveTogether: at a second try, the eviction flag that a repair found is committed before its outcome, and
// without the identity of the new log.
func TestLogAndCursorMoveTogether(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			log := rig.NewLog()
			for _, domain := range []string{"a", "b", "c"} {
				rig.SetRoute(t, log, rig.Route("t", domain, "1"))
			}
			tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
			tb.CaughtUp(t, log)
			tb.Close(t)

			log.Recreate()
			log.SetLimits(kvtest.Limits{Evicts: true})
			rig.SetRoute(t, log, rig.Route("t", "a", "2"))
			rig.SetRoute(t, log, rig.Route("t", "b", "2"))
			log.EvictTo(2)
			info, err := log.Info(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			failed := false
			s := &rig.FaultStore{Store: rig.OpenStore(t, b, dir), BeforeApply: func(_ int, b *store.Batch, c kv.Cursor) error {
				if c.Revision() == 3 && createdIn(t, b) == info.Created.UnixNano() {
					t.Errorf("the new log is committed with the old one's cursor %v", c)
				}
				if c.Revision() == 3 && c.SeenEvicting && !failed {
					failed = true
					return errors.New("no room")
				}
				return nil
			}}
			tb = rig.Start(t, log, s, rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{AdoptNewLog: true}}})
			time.Sleep(time.Minute)
			tb.CaughtUp(t, log)
			rig.WantRoute(t, tb, "t", "a", "")
			rig.WantRoute(t, tb, "t", "b", "2")
			tb.Close(t)
			if known, err := store.LogOf(openAgain(t, b, dir)); err != nil || known.CreatedUnixNano != info.Created.UnixNano() || !failed {
				t.Errorf("the store has a log of %d, %v, and the commit of the eviction flag failed: %v", known.CreatedUnixNano, err, failed)
			}
		})
	})
}

// TestEachTryOfARepairIsReported: each try and its end are reported, and Status has the last one.
func TestEachTryOfARepairIsReported(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.CaughtUp(t, log)
		tb.Close(t)
		for range 3 {
			rig.SetRoute(t, log, rig.Route("t", "b", "1"))
		}
		log.EvictTo(4)
		log.Inject(kvtest.Fault{At: kvtest.PointList, Fail: true})
		var started int
		var done []string
		tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{
			RepairStarted: func(error) { started++ },
			RepairDone:    func(r *runtime.RepairReport) { done = append(done, r.Error) },
		}}})
		time.Sleep(time.Minute)
		tb.CaughtUp(t, log)
		r := tb.Fold.Status().Repair
		tb.Close(t)
		if started != 2 || len(done) != 2 || done[0] == "" || done[1] != "" {
			t.Errorf("%d repairs started, ended with %q", started, done)
		}
		if r == nil || r.Error != "" || r.Deleted != 1 {
			t.Errorf("status has %+v", r)
		}
	})
}

// TestRepairNoticesAnEvictionDuringItsListing: during a re-list's listing, the log starts to evict, loses a value, is seen doing so,
// and stops again. A key that is not listed must not count as deleted.
func TestRepairNoticesAnEvictionDuringItsListing(t *testing.T) {
	for name, folded := range map[string]bool{"of a key that the fold has": true, "of a key that is new to it": false} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := rig.NewLog()
				rig.SetRoute(t, log, rig.Route("t", "a", "1"))
				if folded {
					rig.SetRoute(t, log, rig.Route("t", "b", "1"))
				}
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				tb.CaughtUp(t, log)
				tb.Close(t)
				for _, v := range []string{"2", "3"} {
					rig.SetRoute(t, log, rig.Route("t", "b", v))
					rig.SetRoute(t, log, rig.Route("t", "a", v))
				}
				log.Inject(
					kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) {
						l.SetLimits(kvtest.Limits{Evicts: true})
						l.EvictTo(l.Bounds().Last)
					}, Delay: 2 * time.Minute},
					kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) { l.SetLimits(kvtest.Limits{}) }},
				)
				tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				time.Sleep(3 * time.Minute)
				rig.WaitEnded(t, tb)
				if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrRepairRefused) {
					t.Errorf("it stopped with %v", err)
				}
				if folded {
					rig.WantRoute(t, tb, "t", "b", "1")
				}
				tb.Close(t)
			})
		})
	}
}

// openAgain opens a store that was closed; the test's end closes it.
func openAgain(t *testing.T, b rig.Backend, dir string) store.Store {
	t.Helper()
	s := rig.OpenStore(t, b, dir)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// TestAuditEndsWithItsWatch: a watch is lost amid an audit, and another one is open before the audit has listed the bucket.
// The log may have lost its end in between, and been written again, so what is listed is not compared: the next audit is.
func TestAuditEndsWithItsWatch(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		for _, domain := range []string{"kept", "gone"} {
			rig.SetRoute(t, log, rig.Route("t", domain, "1"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.CaughtUp(t, log)
		tb.Close(t)
		log.Remove("route.t.gone")
		log.PurgeMarkers()
		rig.SetRoute(t, log, rig.Route("t", "new", "1"))

		opened, audits := make(chan struct{}, 8), make(chan string, 8)
		tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: runtime.Options{
			Repair: runtime.RepairOptions{AuditEvery: time.Minute},
			Events: runtime.Events{
				WatchOpened: func(runtime.Cursor, uint64) { opened <- struct{}{} },
				AuditDone:   func(r *runtime.RepairReport) { audits <- r.Error },
			},
		}})
		tb.CaughtUp(t, log)
		<-opened
		log.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) {
			l.LoseWatches()
			<-opened
		}})
		rig.WantRoute(t, tb, "t", "gone", "1")
		if err := <-audits; err == "" {
			t.Error("an audit outlives its watch")
		}
		if err := <-audits; err != "" {
			t.Errorf("the next audit ends with %s", err)
		}
		time.Sleep(time.Second)
		wantPendingAudit(t, tb, "", 2)
		rig.WantRoute(t, tb, "t", "kept", "1")
		tb.Close(t)
	})
}

// The pause after an audit grows with the audit's work. An hour of waiting for a failing disk is not work.
func TestAStallDoesNotPutOffTheNextAudit(t *testing.T) {
	for _, waitsFor := range []string{"an update", "its own delete"} {
		t.Run(waitsFor, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				log := rig.NewLog()
				for _, domain := range []string{"kept", "first", "second"} {
					rig.SetRoute(t, log, rig.Route("t", domain, "1"))
				}
				var failing atomic.Bool
				disk := &rig.FaultStore{Store: rig.OpenStore(t, rig.Backends[0], dir)}
				disk.BeforeApply = func(int, *store.Batch, kv.Cursor) error {
					if failing.Load() {
						return errors.New("the disk fails")
					}
					return nil
				}
				tb := rig.Start(t, log, disk, rig.StartOptions{Fold: runtime.Options{
					KeepRetrying: true, Repair: runtime.RepairOptions{AuditEvery: time.Minute},
				}})
				tb.CaughtUp(t, log)

				log.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) {
					failing.Store(true)
					if waitsFor == "an update" {
						rig.SetRoute(t, l, rig.Route("t", "new", "1"))
					}
				}})
				log.RemoveMessage(2)
				time.Sleep(time.Hour)
				rig.WantRoute(t, tb, "t", "first", "1")
				failing.Store(false)
				time.Sleep(3 * time.Minute)
				rig.WantRoute(t, tb, "t", "first", "")

				log.RemoveMessage(3)
				time.Sleep(3 * time.Minute)
				rig.WantRoute(t, tb, "t", "second", "")
				tb.Close(t)
			})
		})
	}
}

// An audit that is slow by itself is followed by a pause of 50 times its duration.
func TestASlowAuditPutsOffTheNextOne(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		for _, domain := range []string{"kept", "first", "second"} {
			rig.SetRoute(t, log, rig.Route("t", domain, "1"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: runtime.Options{
			Repair: runtime.RepairOptions{AuditEvery: time.Minute},
		}})
		tb.CaughtUp(t, log)
		log.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(*kvtest.Log) { time.Sleep(time.Minute) }})
		log.RemoveMessage(2)
		time.Sleep(3 * time.Minute)
		rig.WantRoute(t, tb, "t", "first", "")

		log.RemoveMessage(3)
		time.Sleep(45 * time.Minute)
		rig.WantRoute(t, tb, "t", "second", "1")
		time.Sleep(10 * time.Minute)
		rig.WantRoute(t, tb, "t", "second", "")
		tb.Close(t)
	})
}
