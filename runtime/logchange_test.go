package fold_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are in synctest bubbles.

// The old log's cursor is above the revisions of the new log's first writes.
func TestWaitAppliedAfterTheLogChanged(t *testing.T) {
	changes := map[string]func(*kvtest.Log){"replaced": (*kvtest.Log).Recreate, "rewound": func(l *kvtest.Log) { l.Rewind(1) }}
	for name, c := range map[string]struct {
		o    fold.Options
		want error
	}{
		"stops":           {fold.Options{}, fold.ErrStopped},
		"repair is off":   {fold.Options{Repair: fold.RepairOptions{Mode: fold.RepairOff}}, fold.ErrStopped},
		"awaits a permit": {fold.Options{KeepRetrying: true}, fold.ErrStopped},
		"adopts":          {fold.Options{Repair: fold.RepairOptions{AdoptNewLog: true}}, nil},
	} {
		for how, change := range changes {
			t.Run(how+"/"+name, func(t *testing.T) {
				dir := t.TempDir()
				synctest.Test(t, func(t *testing.T) {
					log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
					setRoutes(t, log, "old", "a", "b", "c", "d")
					tb := start(t, log, openStore(t, backends[0], dir), startOptions{fold: c.o})
					tb.caughtUp(t, log)
					log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 20 * time.Second})
					change(log)
					log.LoseWatches()
					setRoutes(t, log, "new", "d")
					time.Sleep(5 * time.Second)

					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					if err := tb.f.WaitApplied(ctx, fold.Seq(log.Bounds().Last)); !errors.Is(err, c.want) {
						t.Errorf("got %v, want %v", err, c.want)
					}
					if c.want == nil {
						wantRoute(t, tb, "t", "d", "new")
					}
					_ = tb.f.Close() // returns the reason if the fold has stopped
				})
			})
		}
	}
}

// A limit that is in place for less than a minute evicts rows that nobody deleted.
func TestBriefLimitRemovesNoRows(t *testing.T) {
	acrossRestarts(t, kvtest.Limits{}, func(t *testing.T, log *kvtest.Log, live func(fold.RepairOptions, func(*tables))) {
		setRoutes(t, log, "1", "a", "b", "c", "d")
		live(fold.RepairOptions{}, func(tb *tables) {
			tb.caughtUp(t, log)
			synctest.Wait() // for the reading of the settings that follows a hydrate
			log.SetLimits(kvtest.Limits{MaxMessages: 1})
			time.Sleep(15 * time.Second)
			log.SetLimits(kvtest.Limits{})
			time.Sleep(time.Hour)
			wantPendingAudit(t, tb, "", 4)
		})
	})
}

// A brief limit evicts an update while the watch is down.
func TestBriefLimitExpiresTheCursor(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		setRoutes(t, log, "old", "a", "b")
		tb := start(t, log, openStore(t, backends[0], dir), startOptions{})
		tb.caughtUp(t, log)
		was := digestOf(t, tb)
		time.Sleep(5 * time.Second)
		log.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: 8 * time.Second, Fail: true})
		log.LoseWatches()
		setRoutes(t, log, "new", "a", "c", "d")
		log.SetLimits(kvtest.Limits{MaxMessages: 1})
		time.Sleep(7 * time.Second) // past the first check for purges
		log.SetLimits(kvtest.Limits{})
		wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
		_ = tb.f.Close() // returns the same refusal
	})
}

// With interest retention, the server removes every message that no consumer is waiting for.
func TestInterestRetentionRemovesNoRows(t *testing.T) {
	l := newLive(t, backends[0], natskv.BucketConfig{})
	l.put(t, "a", "n1")
	was, _ := l.visit(t, "node", startOptions{})
	l.edit(t, func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })
	l.put(t, "b", "n1")
	last := l.put(t, "a", "n2")
	if err := l.stream(t).Purge(testkit.Context(t), jetstream.WithPurgeSequence(last)); err != nil { // a closed watch's consumer may linger
		t.Fatal(err)
	}
	wantRefused(t, l.node(t, "node", startOptions{}), "no restore source", kv.ErrCursorExpired, was)
}

// A limit evicts rows while a repair lists the bucket, and is removed before the listing ends.
func TestBriefLimitDuringARepairRemovesNoRows(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		setRoutes(t, log, "0", "a", "b", "c", "d")
		tb := start(t, log, openStore(t, backends[0], dir), startOptions{})
		tb.caughtUp(t, log)
		was := digestOf(t, tb)
		tb.close(t)
		setRoutes(t, log, "1", "a", "b", "c", "d")
		setRoutes(t, log, "2", "a", "b", "c", "d")
		log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 45 * time.Second})
		tb = start(t, log, openStore(t, backends[0], dir), startOptions{})
		synctest.Wait() // until the listing has begun
		log.SetLimits(kvtest.Limits{MaxMessages: 1})
		time.Sleep(15 * time.Second) // past one read of the settings
		log.SetLimits(kvtest.Limits{})
		time.Sleep(time.Minute) // past the end of the listing
		wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
		_ = tb.f.Close() // returns the same refusal
	})
}

// Revision 1 is overwritten before the first watch delivers it, which looks like an eviction.
func TestExpiryOfTheFirstWatchStartsOver(t *testing.T) {
	testkit.Long(t)
	for name, limitsAtRepair := range map[string]kvtest.Limits{"limit stays": evicting, "limit is removed": {}} {
		t.Run(name, func(t *testing.T) {
			acrossRestarts(t, evicting, func(t *testing.T, log *kvtest.Log, live func(fold.RepairOptions, func(*tables))) {
				log.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: time.Second})
				live(fold.RepairOptions{}, func(tb *tables) {
					synctest.Wait() // until the watch is open
					log.Inject(kvtest.Fault{At: kvtest.PointInfo, Do: func(l *kvtest.Log) { l.SetLimits(limitsAtRepair) }})
					setRoutes(t, log, "old", "a")
					setRoutes(t, log, "new", "a")
					time.Sleep(time.Hour) // past the first audit
					wantRoute(t, tb, "t", "a", "new")
					wantPendingAudit(t, tb, "listing", 1)
					if st := tb.f.Status(); !st.Unproven || st.Repair == nil || st.Repair.Plan != "relist" {
						t.Errorf("status %+v", st)
					}
				})
			})
		})
	}
}
