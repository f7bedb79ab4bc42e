package fold_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// A purge of messages that a fold has applied leaves no marker and no gap. Running and stopped folds must lose the rows.
func TestPurgeOfAppliedRows(t *testing.T) {
	testkit.Long(t)
	for name, options := range map[string][]jetstream.StreamPurgeOpt{
		"All":     nil,
		"Keep":    {jetstream.WithPurgeKeep(1)},
		"Subject": {jetstream.WithPurgeSubject("$KV.test.route.t.b")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLive(t, backends[0], natskv.BucketConfig{})
			for _, domain := range []string{"a", "b", "c"} {
				l.put(t, domain, "n1")
			}
			o := startOptions{fold: fold.Options{Repair: fold.RepairOptions{AuditEvery: time.Millisecond}}}
			l.visit(t, "stopped", o)
			running := l.node(t, "running", o)
			running.hydrated(t)
			if err := l.stream(t).Purge(testkit.Context(t), options...); err != nil {
				t.Fatal(err)
			}
			l.burst(t, 0, 5, "n2") // the key count does not fall
			want, _ := l.visit(t, "new", o)
			for _, tb := range []*tables{running, l.node(t, "stopped", o)} {
				l.until(t, "the fold equals a new one", func(kv.LogInfo) bool { return digestOf(t, tb) == want })
				wantRoute(t, tb, "t", "b", "")
			}
		})
	}
}

// No audit can remove purged rows from the fold of a bucket that evicts, so Status reports the doubt.
func TestPurgeOfAnEvictingBucketIsReported(t *testing.T) {
	testkit.Long(t)
	l := newLive(t, backends[0], natskv.BucketConfig{MaxAge: time.Hour})
	l.put(t, "a", "n1")
	tb := l.node(t, "node", startOptions{fold: fold.Options{Repair: fold.RepairOptions{AuditEvery: time.Millisecond}}})
	l.caughtUp(t, tb)
	awaitPendingAudit(t, tb, "")
	if err := l.stream(t).Purge(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	l.until(t, "the fold is unproven", func(kv.LogInfo) bool {
		st := tb.f.Status() // "listing" is added if the check that follows the hydrate comes after the purge
		return st.Unproven && (st.Owed == "markers" || st.Owed == "markers+listing")
	})
}

// A fence record never ages out, so the log's first revision stays below the cursor while later messages age out.
func TestAgedOutBehindAFenceRecord(t *testing.T) {
	testkit.Long(t)
	for name, missed := range map[string]func(*testing.T, *live){
		"Write":   func(t *testing.T, l *live) { l.put(t, "a", "n2") },
		"Delete":  func(t *testing.T, l *live) { l.del(t, "a") },
		"Nothing": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLive(t, backends[0], natskv.BucketConfig{MaxAge: time.Hour, MessageTTL: natskv.WhereSupported})
			if _, err := l.bucket.InstallFence(testkit.Context(t), ""); err != nil {
				t.Fatal(err)
			}
			fence := l.info(t).Messages
			l.put(t, "a", "n1")
			was, _ := l.visit(t, "node", startOptions{})
			if missed != nil {
				missed(t, l)
			}
			l.edit(t, func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second })
			l.until(t, "all but the fence record has aged out", func(i kv.LogInfo) bool { return i.Messages == fence })
			tb := l.node(t, "node", startOptions{})
			if missed != nil {
				wantRefused(t, tb, "no restore source", kv.ErrCursorExpired, was)
				return
			}
			tb.hydrated(t)
			wantRoute(t, tb, "t", "a", "n1")
		})
	}
}

func TestOldRevisionsAreNotApplied(t *testing.T) {
	deliver := func(revs ...uint64) []kvtest.Turn {
		var updates []kv.Update
		for _, rev := range revs {
			updates = append(updates, kv.Update{Key: "k", Op: kv.OpPut, Version: kv.Revision(rev)})
		}
		return []kvtest.Turn{kvtest.Deliver(updates...)}
	}
	info := kv.LogInfo{Bucket: "test", First: 1, Last: 5}
	script := kvtest.NewScript(info,
		kvtest.Opening{Info: info, Turns: deliver(3, 5), End: kv.ErrWatchLost},
		kvtest.Opening{Info: info, Turns: slices.Concat(deliver(3, 4), deliver(5, 7, 6, 8))})
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	var got []uint64
	_, err := fold.WatchApplied(ctx, fold.WatchConfig{Watcher: script, Logger: quiet},
		func(u *kv.Update) (uint64, bool) { return u.Version.Seq(), true },
		func(_ context.Context, revs []uint64) error {
			if got = append(got, revs...); slices.Contains(got, 8) {
				cancel()
			}
			return nil
		})
	if want := []uint64{3, 5, 7, 8}; err != nil || !slices.Equal(got, want) {
		t.Errorf("applied %v, %v; want %v", got, err, want)
	}
}
