package fold_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// auditSoon runs a pending audit at once, and auditNever never does.
var (
	auditSoon  = fold.RepairOptions{AuditEvery: 20 * time.Millisecond}
	auditNever = fold.RepairOptions{AuditEvery: -1}
)

// TestLivePurgeDeletesInsideTheLogLeavesNoZombie: a key that is never rewritten holds the log's head low, so no window rule
// sees that a delete marker has gone from behind it.
func TestLivePurgeDeletesInsideTheLogLeavesNoZombie(t *testing.T) {
	testkit.Long(t)
	eachBackend(t, func(t *testing.T, b backend) {
		l := newLive(t, b, natskv.BucketConfig{})
		l.put(t, "long-lived", "1")
		l.put(t, "zombie", "1")
		l.put(t, "last", "1")
		l.visit(t, "node", startOptions{})
		l.del(t, "zombie")
		l.purgeMarkers(t)
		l.put(t, "c", "1")
		if info := l.info(t); info.First != 1 || info.Messages != 3 {
			t.Fatalf("log %+v", info)
		}
		tb := l.node(t, "node", startOptions{fold: fold.Options{Repair: auditNever}})
		tb.hydrated(t)
		l.caughtUp(t, tb)
		if st := awaitPendingAudit(t, tb, "markers"); st.Markers != "unsealed" || st.Unproven || st.Repair != nil {
			t.Errorf("status %+v", st)
		}
		wantRoute(t, tb, "t", "zombie", "1")
		tb.close(t)

		// The pending audit survives a restart, and is reported before there is a watch.
		tb = l.node(t, "node", startOptions{fold: fold.Options{Repair: auditNever}})
		if st := tb.f.Status(); st.Owed != "markers" {
			t.Errorf("pending audit %q right after the start", st.Owed)
		}
		tb.close(t)
		tb = l.node(t, "node", startOptions{fold: fold.Options{Repair: auditSoon}})
		st := awaitPendingAudit(t, tb, "")
		wantRoute(t, tb, "t", "zombie", "")
		wantRoute(t, tb, "t", "long-lived", "1")
		wantRoute(t, tb, "t", "c", "1")
		if st.Audit == nil || st.Audit.Plan != "audit: list" || st.Audit.Deleted != 1 || st.Repair != nil {
			t.Errorf("audit %+v", st.Audit)
		}
		l.wantTruth(t, tb)
		tb.close(t)
		tb = l.node(t, "node", startOptions{fold: fold.Options{Repair: auditSoon}})
		tb.hydrated(t)
		if st := tb.f.Status(); st.Owed != "" {
			t.Errorf("pending audit %q again", st.Owed)
		}
	})
}

// TestLivePurgeDeletesBehindALiveWatch: the same happens to a live node that lags by more than its watch has requested.
func TestLivePurgeDeletesBehindALiveWatch(t *testing.T) {
	eachBackend(t, func(t *testing.T, b backend) {
		l := newLive(t, b, natskv.BucketConfig{})
		l.put(t, "long-lived", "1")
		l.put(t, "zombie", "1")
		narrow, err := natskv.Bind(testkit.Context(t), l.js, "test", natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 4}})
		if err != nil {
			t.Fatal(err)
		}
		r := newReports()
		var deleted atomic.Int64
		events := r.events()
		events.AuditDone = func(audit *fold.RepairReport) { deleted.Add(int64(audit.Deleted)) }
		st := newStall(t, l.store(t, "node"))
		tb := start(t, narrow, st, startOptions{fold: fold.Options{
			Repair: auditSoon, Events: events, Batch: fold.BatchOptions{Max: 4, Queue: 4},
		}})
		tb.hydrated(t)
		st.hold()
		l.burst(t, 0, 100, "1")
		l.del(t, "zombie")
		l.purgeMarkers(t)
		l.burst(t, 0, 100, "2")
		if at := tb.f.Cursor().Revision(); at != 2 {
			t.Fatalf("cursor %d", at)
		}
		st.release()
		l.caughtUp(t, tb)
		// So short a lag may count as keeping up. No audit is pending then, and the routine one finds the row.
		l.until(t, "an audit has deleted one row", func(kv.LogInfo) bool { return deleted.Load() == 1 })
		wantRoute(t, tb, "t", "zombie", "")
		if why := r.started(); len(why) != 0 {
			t.Errorf("repairs began because of %v", why)
		}
		l.wantTruth(t, tb)
	})
}

// TestLiveSealedBucketNeedsNoAudit: a sealed bucket refuses whatever could remove a marker, so a gap is harmless.
func TestLiveSealedBucketNeedsNoAudit(t *testing.T) {
	eachBackend(t, func(t *testing.T, b backend) {
		l := newLive(t, b, natskv.BucketConfig{Sealed: true})
		l.put(t, "a", "1")
		l.put(t, "long-lived", "1")
		l.visit(t, "node", startOptions{})
		l.put(t, "a", "2")
		l.del(t, "a")
		l.put(t, "b", "1")
		tb := l.node(t, "node", startOptions{fold: fold.Options{Repair: auditNever}})
		tb.hydrated(t)
		l.caughtUp(t, tb)
		wantRoute(t, tb, "t", "a", "")
		if st := tb.f.Status(); st.Markers != "sealed" || st.Owed != "" {
			t.Errorf("status %+v", st)
		}
	})
}

// TestLiveLimitMarkerTTLAgeOutKeepsTheKey: the server removes expired values and writes a marker. That is not a delete, for a
// running node or for one that was stopped.
func TestLiveLimitMarkerTTLAgeOutKeepsTheKey(t *testing.T) {
	testkit.Long(t)
	eachBackend(t, func(t *testing.T, b backend) {
		l := newLive(t, b, natskv.BucketConfig{MarkerTTL: time.Hour})
		l.put(t, "long-lived", "1")
		if _, err := ft.NewRouteWriter(l.bucket, fold.WithTTL(time.Second)).Put(testkit.Context(t), route("t", "aged", "1")); err != nil {
			t.Fatal(err)
		}
		if _, err := ft.NewSessionWriter(l.bucket, fold.WithTTL(time.Second)).Put(testkit.Context(t), &foldtestv1.Session{Region: "eu", Id: 7, User: "u"}); err != nil {
			t.Fatal(err)
		}
		l.put(t, "gone", "1")
		live := l.node(t, "live", startOptions{fold: fold.Options{Repair: auditNever}})
		applied(t, live, fold.Seq(4))
		l.visit(t, "away", startOptions{fold: fold.Options{Repair: auditNever}})
		l.del(t, "gone")
		l.until(t, "age-out markers", func(i kv.LogInfo) bool { return i.Last == 7 })
		away := l.node(t, "away", startOptions{fold: fold.Options{Repair: auditNever}})
		for _, tb := range []*tables{live, away} {
			l.caughtUp(t, tb)
			wantRoute(t, tb, "t", "aged", "1")
			wantRoute(t, tb, "t", "gone", "")
			wantRoute(t, tb, "t", "long-lived", "1")
			if row, ok := get(t, tb.sessions.Table, ft.SessionKey{Region: "eu", ID: 7}); ok {
				t.Errorf("session %v, of a table that drops what ages out", row.Value)
			}
			if !tb.f.Cursor().SeenEvicting {
				t.Errorf("cursor %v", tb.f.Cursor())
			}
			if st := tb.f.Status(); st.Repair != nil || st.Markers != "unsealed" {
				t.Errorf("status %+v", st)
			}
		}
		if digestOf(t, live) != digestOf(t, away) {
			t.Error("the two nodes differ")
		}
	})
}
