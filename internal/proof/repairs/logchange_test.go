package repairs

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are in synctest bubbles.

// The old log's cursor is above the revisions of the new log's first writes.
func TestWaitAppliedAfterTheLogChanged(t *testing.T) {
	changes := map[string]func(*kvtest.Log){"replaced": (*kvtest.Log).Recreate, "rewound": func(l *kvtest.Log) { l.Rewind(1) }}
	for name, c := range map[string]struct {
		o    runtime.Options
		want error
	}{
		"stops":           {runtime.Options{}, runtime.ErrStopped},
		"repair is off":   {runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}, runtime.ErrStopped},
		"awaits a permit": {runtime.Options{KeepRetrying: true}, runtime.ErrStopped},
		"adopts":          {runtime.Options{Repair: runtime.RepairOptions{AdoptNewLog: true}}, nil},
	} {
		for how, change := range changes {
			t.Run(how+"/"+name, func(t *testing.T) {
				dir := t.TempDir()
				synctest.Test(t, func(t *testing.T) {
					log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
					setRoutes(t, log, "old", "a", "b", "c", "d")
					tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{Fold: c.o})
					tb.CaughtUp(t, log)
					log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 20 * time.Second})
					change(log)
					log.LoseWatches()
					setRoutes(t, log, "new", "d")
					time.Sleep(5 * time.Second)

					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					if err := tb.Fold.WaitApplied(ctx, runtime.Seq(log.Bounds().Last)); !errors.Is(err, c.want) {
						t.Errorf("got %v, want %v", err, c.want)
					}
					if c.want == nil {
						rig.WantRoute(t, tb, "t", "d", "new")
					}
					_ = tb.Fold.Close() // returns the reason if the fold has stopped
				})
			})
		}
	}
}

// A limit that is in place for less than a minute evicts rows that nobody deleted.
func TestBriefLimitRemovesNoRows(t *testing.T) {
	acrossRestarts(t, kvtest.Limits{}, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
		setRoutes(t, log, "1", "a", "b", "c", "d")
		live(runtime.RepairOptions{}, func(tb *rig.Tables) {
			tb.CaughtUp(t, log)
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
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.CaughtUp(t, log)
		was := rig.DigestOf(t, tb)
		time.Sleep(5 * time.Second)
		log.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: 8 * time.Second, Fail: true})
		log.LoseWatches()
		setRoutes(t, log, "new", "a", "c", "d")
		log.SetLimits(kvtest.Limits{MaxMessages: 1})
		time.Sleep(7 * time.Second) // past the first check for purges
		log.SetLimits(kvtest.Limits{})
		wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
		_ = tb.Fold.Close() // returns the same refusal
	})
}

// With interest retention, the server removes every message that no consumer is waiting for.
func TestInterestRetentionRemovesNoRows(t *testing.T) {
	l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{})
	l.Put(t, "a", "n1")
	was, _ := l.Visit(t, "node", rig.StartOptions{})
	l.Edit(t, func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })
	l.Put(t, "b", "n1")
	last := l.Put(t, "a", "n2")
	if err := l.Stream(t).Purge(testkit.Context(t), jetstream.WithPurgeSequence(last)); err != nil { // a closed watch's consumer may linger
		t.Fatal(err)
	}
	wantRefused(t, l.Node(t, "node", rig.StartOptions{}), "no restore source", kv.ErrCursorExpired, was)
}

// A limit evicts rows while a repair lists the bucket, and is removed before the listing ends.
func TestBriefLimitDuringARepairRemovesNoRows(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		setRoutes(t, log, "0", "a", "b", "c", "d")
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		tb.CaughtUp(t, log)
		was := rig.DigestOf(t, tb)
		tb.Close(t)
		setRoutes(t, log, "1", "a", "b", "c", "d")
		setRoutes(t, log, "2", "a", "b", "c", "d")
		log.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 45 * time.Second})
		tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
		synctest.Wait() // until the listing has begun
		log.SetLimits(kvtest.Limits{MaxMessages: 1})
		time.Sleep(15 * time.Second) // past one read of the settings
		log.SetLimits(kvtest.Limits{})
		time.Sleep(time.Minute) // past the end of the listing
		wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
		_ = tb.Fold.Close() // returns the same refusal
	})
}

// Revision 1 is overwritten before the first watch delivers it, which looks like an eviction.
func TestExpiryOfTheFirstWatchStartsOver(t *testing.T) {
	for name, limitsAtRepair := range map[string]kvtest.Limits{"limit stays": evicting, "limit is removed": {}} {
		t.Run(name, func(t *testing.T) {
			acrossRestarts(t, evicting, func(t *testing.T, log *kvtest.Log, live func(runtime.RepairOptions, func(*rig.Tables))) {
				log.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: time.Second})
				live(runtime.RepairOptions{}, func(tb *rig.Tables) {
					synctest.Wait() // until the watch is open
					log.Inject(kvtest.Fault{At: kvtest.PointInfo, Do: func(l *kvtest.Log) { l.SetLimits(limitsAtRepair) }})
					setRoutes(t, log, "old", "a")
					setRoutes(t, log, "new", "a")
					time.Sleep(time.Hour) // past the first audit
					rig.WantRoute(t, tb, "t", "a", "new")
					wantPendingAudit(t, tb, "listing", 1)
					if st := tb.Fold.Status(); !st.Unproven || st.Repair == nil || st.Repair.Plan != "relist" {
						t.Errorf("status %+v", st)
					}
				})
			})
		})
	}
}

func TestBucketReplacedOrRewound(t *testing.T) {
	for _, more := range []bool{false, true} {
		t.Run(fmt.Sprintf("more messages than the cursor=%v", more), func(t *testing.T) {
			srv, dir := natstest.New(t), t.TempDir()
			js := rig.Connect(t, srv.URL(), natskv.ConnectOptions{})
			bucket := rig.OpenBucket(t, js, natskv.BucketConfig{})
			w := ft.NewRouteWriter(bucket)
			var rev runtime.Rev[ft.RouteKey]
			for i := range 5 {
				var err error
				if rev, err = w.Put(testkit.Context(t), rig.Route("t", fmt.Sprint(i), "old")); err != nil {
					t.Fatal(err)
				}
			}
			tb := rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{})
			rig.WaitApplied(t, tb, rev)
			tb.Close(t)
			if err := js.DeleteKeyValue(testkit.Context(t), "test"); err != nil {
				t.Fatal(err)
			}
			bucket = rig.OpenBucket(t, js, natskv.BucketConfig{})
			w = ft.NewRouteWriter(bucket)
			n := 2
			if more {
				n = 9
			}
			for i := range n {
				if _, err := w.Put(testkit.Context(t), rig.Route("t", fmt.Sprint(i), "new")); err != nil {
					t.Fatal(err)
				}
			}
			tb = rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{})
			select {
			case <-tb.Fold.Done():
			case <-testkit.Context(t).Done():
				t.Fatal("the fold follows another log without a word")
			}
			var changed *runtime.LogChangedError
			if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrLogReplaced) || !errors.As(err, &changed) || changed.Cursor.Revision() != 5 || changed.Hint() == "" {
				t.Fatalf("stopped with %v", err)
			}
			rig.WantRoute(t, tb, "t", "0", "old")
			rig.WantRoute(t, tb, "t", "4", "old")
		})
	}
}
