package repairs

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/repair"
)

// retentions lists the ways in which a bucket loses current values, each with how to turn it on, relax it, and turn it off.
var retentions = map[string]struct{ on, relax, off func(*jetstream.StreamConfig) }{
	"discard old": {
		on:    func(c *jetstream.StreamConfig) { c.Discard, c.MaxMsgs = jetstream.DiscardOld, 2 },
		relax: func(c *jetstream.StreamConfig) { c.MaxMsgs = 1000 },
		off:   func(c *jetstream.StreamConfig) { c.Discard, c.MaxMsgs = jetstream.DiscardNew, -1 },
	},
	"max_age": {
		on:    func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = 200*time.Millisecond, 200*time.Millisecond },
		relax: func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour },
		off:   func(c *jetstream.StreamConfig) { c.MaxAge = 0 },
	},
}

func eachRetention(t *testing.T, f func(t *testing.T, l *rig.Live, retention string)) {
	for name := range retentions {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) { f(t, rig.NewLive(t, b, natskv.BucketConfig{}), name) })
		})
	}
}

// evict makes retention remove the log up to a revision.
func evict(t *testing.T, l *rig.Live, retention string, through uint64) {
	t.Helper()
	l.Edit(t, retentions[retention].on)
	l.Until(t, "retention", func(i kv.LogInfo) bool { return i.First > through })
}

// overtaken returns a bucket that retention emptied while the node was stopped. Of the node's keys, one aged out and one was
// deleted, and a new write aged out too. The exporter saw it all.
type overtaken struct {
	*rig.Live
	exporter *rig.Tables
	was      runtime.Digest // the node's
}

func overtake(t *testing.T, l *rig.Live, retention string) overtaken {
	t.Helper()
	o := overtaken{Live: l, exporter: l.Node(t, "exporter", rig.StartOptions{})}
	o.exporter.Hydrated(t)
	for _, domain := range []string{"aged", "gone", "kept"} {
		l.Put(t, domain, "1")
	}
	o.was, _ = l.Visit(t, "node", rig.StartOptions{})
	l.CaughtUp(t, o.exporter)
	l.Export(t, o.exporter, "same")
	l.Put(t, "early", "1")
	l.CaughtUp(t, o.exporter)
	l.Export(t, o.exporter, "stale")
	l.Put(t, "gap", "1")
	through := l.Del(t, "gone")
	l.Put(t, "filler", "1")
	l.Put(t, "kept", "2")
	l.CaughtUp(t, o.exporter)
	evict(t, l, retention, through)
	return o
}

func TestLiveAgedOutKeyKeptAndGapWriteRecoveredByRestore(t *testing.T) {
	t.Parallel()
	eachRetention(t, func(t *testing.T, l *rig.Live, retention string) {
		o := overtake(t, l, retention)
		o.Export(t, o.exporter, "good")
		tb := o.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Source: o.Source(), Scratch: o.Dir}}})
		tb.Hydrated(t)
		o.CaughtUp(t, tb)
		for domain, node := range map[string]string{"aged": "1", "gone": "", "kept": "2", "gap": "1", "early": "1"} {
			rig.WantRoute(t, tb, "t", domain, node)
		}
		if rig.DigestOf(t, tb) != rig.DigestOf(t, o.exporter) {
			t.Error("the node is not what the exporter is")
		}
		st := tb.Fold.Status()
		if r := st.Repair; r == nil || r.Plan != "restore" || r.Artifact != "good" || r.Deleted != 1 || !tb.Fold.Cursor().SeenEvicting {
			t.Errorf("repair %+v, cursor %v", r, tb.Fold.Cursor())
		}
		l.Edit(t, retentions[retention].relax)
		later := runtime.Seq(o.Put(t, "later", "1"))
		for _, f := range []*rig.Tables{tb, o.exporter} { // both go on
			rig.WaitApplied(t, f, later)
			rig.WantRoute(t, f, "t", "later", "1")
		}
	})
}

func TestLiveRelistRefusedOnAnEvictingBucket(t *testing.T) {
	t.Parallel()
	eachRetention(t, func(t *testing.T, l *rig.Live, retention string) {
		o := overtake(t, l, retention)
		o.Export(t, o.exporter, "good")
		tb := o.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairRelist, Source: o.Source()}}})
		wantRefused(t, tb, "refuse relist", runtime.ErrCursorExpired, o.was)
		rig.WantRoute(t, tb, "t", "aged", "1")
		tb.Close(t)
		tb = o.Node(t, "node", rig.StartOptions{}) // by itself, and without a source
		wantRefused(t, tb, "no restore source", runtime.ErrCursorExpired, o.was)
	})
}

func TestLiveStaleArtifactRefused(t *testing.T) {
	t.Parallel()
	eachRetention(t, func(t *testing.T, l *rig.Live, retention string) {
		o := overtake(t, l, retention)
		tb := o.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Source: o.Source(), Scratch: o.Dir}}})
		wantRefused(t, tb, "restore", runtime.ErrCursorExpired, o.was)
		var no *repair.RestoreRefusedError
		if !errors.As(tb.Fold.Err(), &no) || len(no.Candidates) != 2 {
			t.Fatalf("stopped with %v", tb.Fold.Err())
		}
		for i, want := range []struct{ id, why string }{{"stale", "retention window"}, {"same", "not ahead"}} {
			if c := no.Candidates[i]; c.ID != want.id || !strings.Contains(c.Why, want.why) {
				t.Errorf("candidate %+v", c)
			}
		}
		if !strings.Contains(no.Hint(), "export") {
			t.Errorf("hint %q", no.Hint())
		}
	})
}

// TestLiveEvictionTurnedOffNeverTrustsTheListing: a key that a listing lacks may have aged out while the bucket still evicted,
// whatever its settings are now.
func TestLiveEvictionTurnedOffNeverTrustsTheListing(t *testing.T) {
	t.Parallel()
	// wantNoTrust moves the head past the node's cursor on a bucket that no longer evicts, and starts the node.
	// The running nodes get each write, since they would take a gap for an eviction too.
	wantNoTrust := func(t *testing.T, l *rig.Live, was runtime.Digest, running ...*rig.Tables) {
		t.Helper()
		for _, domain := range slices.Repeat([]string{"hot", "filler", "kept"}, 2) {
			l.Put(t, domain, "2")
			for _, tb := range running {
				l.CaughtUp(t, tb)
			}
		}
		if info := l.Info(t); info.Retention.EvictsCurrentValues {
			t.Fatalf("log %+v", info)
		}
		for mode, plan := range map[repair.Mode]string{runtime.RepairRelist: "refuse relist", runtime.RepairAuto: "no restore source"} {
			tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Mode: mode}}})
			wantRefused(t, tb, plan, runtime.ErrCursorExpired, was)
			rig.WantRoute(t, tb, "t", "aged", "1")
			if !tb.Fold.Cursor().SeenEvicting {
				t.Errorf("cursor %v", tb.Fold.Cursor())
			}
			tb.Close(t)
		}
	}
	t.Run("seen while it ran", func(t *testing.T) {
		eachRetention(t, func(t *testing.T, l *rig.Live, retention string) {
			aged := l.Put(t, "aged", "1")
			l.Put(t, "filler", "1")
			l.Put(t, "kept", "1")
			l.Visit(t, "node", rig.StartOptions{})
			evict(t, l, retention, aged)
			was, cursor := l.Visit(t, "node", rig.StartOptions{})
			if !cursor.SeenEvicting {
				t.Fatalf("cursor %v", cursor)
			}
			l.Edit(t, retentions[retention].off)
			wantNoTrust(t, l, was)
		})
	})
	t.Run("refused once and down since", func(t *testing.T) {
		eachRetention(t, func(t *testing.T, l *rig.Live, retention string) {
			o := overtake(t, l, retention)
			tb := o.Node(t, "node", rig.StartOptions{})
			wantRefused(t, tb, "no restore source", runtime.ErrCursorExpired, o.was)
			tb.Close(t)
			// The exporter must notice the limit, or its next audit takes the evicted rows for purged.
			l.CaughtUp(t, o.exporter)
			o.exporter.Close(t)
			o.exporter = l.Node(t, "exporter", rig.StartOptions{})
			o.exporter.Hydrated(t)
			l.Edit(t, retentions[retention].off)
			wantNoTrust(t, l, o.was, o.exporter)

			l.CaughtUp(t, o.exporter)
			l.Export(t, o.exporter, "good")
			tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{Source: l.Source(), Scratch: l.Dir}}})
			tb.Hydrated(t)
			if rig.DigestOf(t, tb) != rig.DigestOf(t, o.exporter) {
				t.Error("the node is not what the exporter is")
			}
		})
	})
}

// TestLiveBurstTripsTheGuard: 20 MB run through a bucket of 4 MiB while a live node is stalled. It detects that without a
// restart, and ends equal to the exporter.
func TestLiveBurstTripsTheGuard(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{MaxBytes: 4 << 20, DiscardOld: true})
		exporter := l.Node(t, "exporter", rig.StartOptions{})
		exporter.Hydrated(t)
		l.Put(t, "aged", "1")
		l.Put(t, "gone", "1")

		// A repair starts again if the node first hears of an eviction while it runs, and a timer decides when it hears.
		// So this node knows beforehand: a log that can evict and has lost its first revision counts as one that has.
		l.Visit(t, "node", rig.StartOptions{})
		l.Put(t, "aged", "1")
		if _, cursor := l.Visit(t, "node", rig.StartOptions{}); !cursor.SeenEvicting {
			t.Fatalf("cursor %v", cursor)
		}

		r := newReports()
		slow, err := natskv.Bind(testkit.Context(t), l.JS, "test", natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 16, MaxBytes: 128 << 10}})
		if err != nil {
			t.Fatal(err)
		}
		st := newStall(t, l.Store(t, "node"))
		tb := rig.Start(t, slow, st, rig.StartOptions{Fold: runtime.Options{
			Events: r.events(), Batch: runtime.BatchOptions{Max: 4, MaxBytes: 128 << 10, Queue: 4},
			Repair: runtime.RepairOptions{Source: l.Source(), Scratch: l.Dir},
		}})
		tb.Hydrated(t)
		st.hold()
		l.Del(t, "gone")
		value := strings.Repeat("x", 64<<10)
		const chunk = 16
		for i := 0; i < 20<<20/len(value); i += chunk {
			l.Burst(t, i, chunk, value)
			l.CaughtUp(t, exporter)
		}
		l.Export(t, exporter, "good")
		if info := l.Info(t); tb.Fold.Cursor().Revision() >= info.First-1 || info.Messages > 64 {
			t.Fatalf("cursor %v, log %+v", tb.Fold.Cursor(), info)
		}
		st.release()
		l.CaughtUp(t, tb)
		rig.WantRoute(t, tb, "t", "aged", "1")
		rig.WantRoute(t, tb, "t", "gone", "")
		if rig.DigestOf(t, tb) != rig.DigestOf(t, exporter) {
			t.Error("the node is not what the exporter is")
		}
		if why := r.started(); len(why) != 1 || !errors.Is(why[0], runtime.ErrCursorExpired) {
			t.Errorf("repairs began because of %v", why)
		}
		if s := tb.Fold.Status(); s.Repair == nil || s.Repair.Plan != "restore" {
			t.Errorf("repair %+v", s.Repair)
		}
	})
}
