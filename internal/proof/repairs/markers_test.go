package repairs

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// auditSoon runs a pending audit at once, and auditNever never does.
var (
	auditSoon  = runtime.RepairOptions{AuditEvery: 20 * time.Millisecond}
	auditNever = runtime.RepairOptions{AuditEvery: -1}
)

func eachBackendOnVirtualTime(t *testing.T, test func(*testing.T, rig.Backend)) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		natstest.Virtual(t, func(t *testing.T) { test(t, b) })
	})
}

// TestLivePurgeDeletesInsideTheLogLeavesNoZombie: a key that is never rewritten holds the log's head low, so no window rule
// sees that a delete marker has gone from behind it. It runs on virtual time, since a node with auditSoon that lives for
// a second asks for a routine audit too.
func TestLivePurgeDeletesInsideTheLogLeavesNoZombie(t *testing.T) {
	eachBackendOnVirtualTime(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		l.Put(t, "long-lived", "1")
		l.Put(t, "zombie", "1")
		l.Put(t, "last", "1")
		l.Visit(t, "node", rig.StartOptions{})
		l.Del(t, "zombie")
		l.PurgeMarkers(t)
		l.Put(t, "c", "1")
		if info := l.Info(t); info.First != 1 || info.Messages != 3 {
			t.Fatalf("log %+v", info)
		}
		tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})
		tb.Hydrated(t)
		l.CaughtUp(t, tb)
		if st := awaitPendingAudit(t, tb, "markers"); st.Markers != "unsealed" || st.Unproven || st.Repair != nil {
			t.Errorf("status %+v", st)
		}
		rig.WantRoute(t, tb, "t", "zombie", "1")
		tb.Close(t)

		// The pending audit survives a restart, and is reported before there is a watch.
		tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})
		if st := tb.Fold.Status(); st.Owed != "markers" {
			t.Errorf("pending audit %q right after the start", st.Owed)
		}
		tb.Close(t)
		tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditSoon}})
		st := awaitPendingAudit(t, tb, "")
		rig.WantRoute(t, tb, "t", "zombie", "")
		rig.WantRoute(t, tb, "t", "long-lived", "1")
		rig.WantRoute(t, tb, "t", "c", "1")
		if st.Audit == nil || st.Audit.Plan != "audit: list" || st.Audit.Deleted != 1 || st.Repair != nil {
			t.Errorf("audit %+v", st.Audit)
		}
		l.WantTruth(t, tb)
		tb.Close(t)
		tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditSoon}})
		tb.Hydrated(t)
		if st := tb.Fold.Status(); st.Owed != "" {
			t.Errorf("pending audit %q again", st.Owed)
		}
	})
}

// TestLivePurgeDeletesBehindALiveWatch: the same happens to a live node that lags by more than its watch has requested.
func TestLivePurgeDeletesBehindALiveWatch(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		l.Put(t, "long-lived", "1")
		l.Put(t, "zombie", "1")
		narrow, err := natskv.Bind(testkit.Context(t), l.JS, "test", natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 4}})
		if err != nil {
			t.Fatal(err)
		}
		r := newReports()
		var deleted atomic.Int64
		events := r.events()
		events.AuditDone = func(audit *runtime.RepairReport) { deleted.Add(int64(audit.Deleted)) }
		st := newStall(t, l.Store(t, "node"))
		tb := rig.Start(t, narrow, st, rig.StartOptions{Fold: runtime.Options{
			Repair: auditSoon, Events: events, Batch: runtime.BatchOptions{Max: 4, Queue: 4},
		}})
		tb.Hydrated(t)
		st.hold()
		l.Burst(t, 0, 100, "1")
		l.Del(t, "zombie")
		l.PurgeMarkers(t)
		l.Burst(t, 0, 100, "2")
		if at := tb.Fold.Cursor().Revision(); at != 2 {
			t.Fatalf("cursor %d", at)
		}
		st.release()
		l.CaughtUp(t, tb)
		// So short a lag may count as keeping up. No audit is pending then, and the routine one finds the row.
		l.Until(t, "an audit has deleted one row", func(kv.LogInfo) bool { return deleted.Load() == 1 })
		rig.WantRoute(t, tb, "t", "zombie", "")
		if why := r.started(); len(why) != 0 {
			t.Errorf("repairs began because of %v", why)
		}
		l.WantTruth(t, tb)
	})
}

// TestLiveSealedBucketNeedsNoAudit: a sealed bucket refuses whatever could remove a marker, so a gap is harmless.
func TestLiveSealedBucketNeedsNoAudit(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{Sealed: true})
		l.Put(t, "a", "1")
		l.Put(t, "long-lived", "1")
		l.Visit(t, "node", rig.StartOptions{})
		l.Put(t, "a", "2")
		l.Del(t, "a")
		l.Put(t, "b", "1")
		tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})
		tb.Hydrated(t)
		l.CaughtUp(t, tb)
		rig.WantRoute(t, tb, "t", "a", "")
		if st := tb.Fold.Status(); st.Markers != "sealed" || st.Owed != "" {
			t.Errorf("status %+v", st)
		}
	})
}

// TestLiveLimitMarkerTTLAgeOutKeepsTheKey: the server removes expired values and writes a marker. That is not a delete, for a
// running node or for one that was stopped.
func TestLiveLimitMarkerTTLAgeOutKeepsTheKey(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l, live := beforeAgeOut(t, b)
		l.Del(t, "gone")
		l.Until(t, "age-out markers", func(i kv.LogInfo) bool { return i.Last == 7 })
		away := l.Node(t, "away", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})
		for _, tb := range []*rig.Tables{live, away} {
			l.CaughtUp(t, tb)
			rig.WantRoute(t, tb, "t", "aged", "1")
			rig.WantRoute(t, tb, "t", "gone", "")
			rig.WantRoute(t, tb, "t", "long-lived", "1")
			if row, ok := rig.Get(t, tb.Sessions.Table, ft.SessionKey{Region: "eu", ID: 7}); ok {
				t.Errorf("session %v, of a table that drops what ages out", row.Value)
			}
			if !tb.Fold.Cursor().SeenEvicting {
				t.Errorf("cursor %v", tb.Fold.Cursor())
			}
			if st := tb.Fold.Status(); st.Repair != nil || st.Markers != "unsealed" {
				t.Errorf("status %+v", st)
			}
		}
		if rig.DigestOf(t, live) != rig.DigestOf(t, away) {
			t.Error("the two nodes differ")
		}
	})
}

// TestMarkerGoneWhileAScopeWasCutOff: the connection is back before the watch gives up, so only the cut itself shows that a
// delete in scope may have been missed.
func TestMarkerGoneWhileAScopeWasCutOff(t *testing.T) {
	t.Parallel()
	l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{})
	link := natstest.NewRelay(t, l.Server.Addr())
	far := rig.OpenBucket(t, rig.Connect(t, link.URL(), natskv.ConnectOptions{}), l.Config)
	for _, domain := range []string{"long-lived", "zombie", "last"} {
		l.Put(t, domain, "1")
	}
	scope, err := runtime.Prefixes("route.t.")
	if err != nil {
		t.Fatal(err)
	}
	b := runtime.NewBuilder(far, l.Store(t, "node"), runtime.Options{Scope: scope, Repair: runtime.RepairOptions{AuditEvery: -1}, Logger: rig.Quiet})
	routes, err := ft.RegisterRoute(b)
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	tb := &rig.Tables{Fold: f, Routes: routes}
	tb.Hydrated(t)
	link.Set(natstest.Refusing)
	l.Del(t, "zombie")
	l.PurgeMarkers(t)
	rev := l.Put(t, "c", "1")
	link.Set(natstest.Carrying)
	rig.WaitApplied(t, tb, runtime.Seq(rev))
	rig.WantRoute(t, tb, "t", "zombie", "1")
	if st := f.Status(); st.Owed != "markers" {
		t.Errorf("pending audit %q", st.Owed)
	}
}

// beforeAgeOut returns a bucket with two values that are about to expire. The running node and the stopped node "away" have
// both. If a value expires before they have it, the setup starts again with a longer TTL.
func beforeAgeOut(t *testing.T, b rig.Backend) (*rig.Live, *rig.Tables) {
	t.Helper()
	o := rig.StartOptions{Fold: runtime.Options{Repair: auditNever}}
	for ttl := time.Second; ttl < testkit.Patience; ttl *= 2 {
		l := rig.NewLive(t, b, natskv.BucketConfig{MarkerTTL: time.Hour})
		l.Put(t, "long-lived", "1")
		_, err := ft.NewRouteWriter(l.Bucket, runtime.WithTTL(ttl)).Put(testkit.Context(t), rig.Route("t", "aged", "1"))
		testkit.Must(t, err)
		_, err = ft.NewSessionWriter(l.Bucket, runtime.WithTTL(ttl)).Put(testkit.Context(t), &foldtestv1.Session{Region: "eu", Id: 7, User: "u"})
		testkit.Must(t, err)
		l.Put(t, "gone", "1")
		running := l.Node(t, "live", o)
		l.CaughtUp(t, running)
		l.Visit(t, "away", o)
		if info := l.Info(t); info.Last == 4 && info.Messages == 4 {
			return l, running
		}
	}
	t.Fatal("the nodes never had the values before they expired")
	return nil, nil
}
