package repairs

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A purge of messages that a fold has applied leaves no marker and no gap. Running and stopped folds must lose the rows.
func TestPurgeOfAppliedRows(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]jetstream.StreamPurgeOpt{
		"All":     nil,
		"Keep":    {jetstream.WithPurgeKeep(1)},
		"Subject": {jetstream.WithPurgeSubject("$KV.test.route.t.b")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{})
			for _, domain := range []string{"a", "b", "c"} {
				l.Put(t, domain, "n1")
			}
			o := rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{AuditEvery: time.Millisecond}}}
			l.Visit(t, "stopped", o)
			running := l.Node(t, "running", o)
			running.Hydrated(t)
			if err := l.Stream(t).Purge(testkit.Context(t), options...); err != nil {
				t.Fatal(err)
			}
			l.Burst(t, 0, 5, "n2") // the key count does not fall
			want, _ := l.Visit(t, "new", o)
			for _, tb := range []*rig.Tables{running, l.Node(t, "stopped", o)} {
				l.Until(t, "the fold equals a new one", func(kv.LogInfo) bool { return rig.DigestOf(t, tb) == want })
				rig.WantRoute(t, tb, "t", "b", "")
			}
		})
	}
}

// No audit can remove purged rows from the fold of a bucket that evicts, so Status reports the doubt.
func TestPurgeOfAnEvictingBucketIsReported(t *testing.T) {
	t.Parallel()
	l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{MaxAge: time.Hour})
	l.Put(t, "a", "n1")
	tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: runtime.RepairOptions{AuditEvery: time.Millisecond}}})
	l.CaughtUp(t, tb)
	awaitPendingAudit(t, tb, "")
	if err := l.Stream(t).Purge(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	l.Until(t, "the fold is unproven", func(kv.LogInfo) bool {
		st := tb.Fold.Status() // "listing" is added if the check that follows the hydrate comes after the purge
		return st.Unproven && (st.Owed == "markers" || st.Owed == "markers+listing")
	})
}

// A fence record never ages out, so the log's first revision stays below the cursor while later messages age out.
func TestAgedOutBehindAFenceRecord(t *testing.T) {
	t.Parallel()
	for name, missed := range map[string]func(*testing.T, *rig.Live){
		"Write":   func(t *testing.T, l *rig.Live) { l.Put(t, "a", "n2") },
		"Delete":  func(t *testing.T, l *rig.Live) { l.Del(t, "a") },
		"Nothing": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{MaxAge: time.Hour, MessageTTL: natskv.WhereSupported})
			if _, err := l.Bucket.InstallFence(testkit.Context(t), ""); err != nil {
				t.Fatal(err)
			}
			fence := l.Info(t).Messages
			l.Put(t, "a", "n1")
			was, _ := l.Visit(t, "node", rig.StartOptions{})
			if missed != nil {
				missed(t, l)
			}
			l.Edit(t, func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second })
			l.Until(t, "all but the fence record has aged out", func(i kv.LogInfo) bool { return i.Messages == fence })
			tb := l.Node(t, "node", rig.StartOptions{})
			if missed != nil {
				wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
				return
			}
			tb.Hydrated(t)
			rig.WantRoute(t, tb, "t", "a", "n1")
		})
	}
}
