package owners

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// removeEarly removes all markers, as the cleaner of a bucket without room would.
func removeEarly(t *testing.T, l *kvtest.Log) {
	l.PurgeMarkers()
	testkit.Must(t, l.Trimmer().Record(t.Context(), trim.Record{UpTo: testkit.Value(l.Info(t.Context())).Last}))
}

// inFleet is a log that reports more consumers than it has.
type inFleet struct {
	*kvtest.Log
	others int
}

func (l inFleet) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	info.Consumers += l.others
	return info, err
}

func TestPausedNodeAuditsOnlyOnEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		pause  time.Duration
		remove func(*testing.T, *kvtest.Log)
	}{
		"a moment":      {100 * time.Millisecond, nil},
		"some minutes":  {5 * time.Minute, nil},
		"early removal": {8 * time.Second, removeEarly},
		"half an hour":  {31 * time.Minute, func(_ *testing.T, l *kvtest.Log) { l.PurgeMarkers() }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 1)
				stays, goes := nodes[0].own("stays", 1, ttl), nodes[0].own("goes", 5, ttl)
				removeEarly(t, l) // of markers that the node does not need
				stalled := new(atomic.Bool)
				paused := startNode(t, stalling{inFleet{l, 1000}, stalled}, noRoutineAudits())
				paused.wantRows(time.Minute, 6)
				stalled.Store(true)
				for range 300 {
					l.Remove("other.key")
					synctest.Wait()
				}
				testkit.Must(t, goes.Close(t.Context()))
				time.Sleep(c.pause)
				if c.remove != nil {
					c.remove(t, l)
				}
				last := testkit.Value(stays.Put(t.Context(), tunnel("stays", 1)))
				stalled.Store(false)
				// The stall ends within 1 s. Among 1,000 nodes, the check of a gap waits for up to 2 s, and the audit for up to 4 s.
				soon, cancel := context.WithTimeout(t.Context(), 8*time.Second)
				defer cancel()
				testkit.Must(t, paused.WaitApplied(soon, last))
				if rows, audit := paused.rows(), paused.Status().Audit; rows != 2 || (audit != nil) != (c.remove != nil) {
					t.Errorf("%d rows, want 2; audit %+v", rows, audit)
				}
			})
		})
	}
}

func TestSyncOfAShortRunAfterACompaction(t *testing.T) {
	for _, runsWithoutSync := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			l, nodes := fleet(t, 1)
			stays, goes := nodes[0].own("stays", 1, ttl), nodes[0].own("goes", 3, ttl)
			dir := storeOf(t, l)
			testkit.Must(t, goes.Close(t.Context()))
			testkit.Value(stays.Put(t.Context(), tunnel("stays", 1)))
			l.PurgeMarkers()
			for range runsWithoutSync {
				job := startIn(t, l, dir)
				job.wantRowsAfter(job.WaitHydrated, 5) // the start itself waits for no audit
				testkit.Must(t, job.Close())
			}
			job := startIn(t, l, dir)
			job.wantRowsAfter(job.Sync, 2)
		})
	}
}

func TestTunnelsComeAndGoInASmallBucket(t *testing.T) {
	testkit.Long(t)
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := t.Context()
		b := s.open("tunnels", natskv.BucketConfig{MaxBytes: 512 << 10})
		js, n := s.jetStream(), startNode(t, b)
		wantTooSmall := func(want bool) {
			t.Helper()
			findings := testkit.Value(setup.Of(js, "tunnels").Check(testkit.Context(t), setup.Wanted{})).Findings
			if slices.ContainsFunc(findings, func(f setup.Finding) bool { return f.Topic == "size" }) != want {
				t.Fatalf("want too small to be %v; findings %+v", want, findings)
			}
			testkit.Eventually(t, "the status agrees", func() bool {
				return slices.ContainsFunc(n.Status().Side, func(f runtime.SideFailure) bool { return f.Part == "size" }) == want
			})
		}
		wantTooSmall(false)
		for round := range 100 {
			testkit.Eventually(t, "there is room", func() bool { return testkit.Value(b.Trimmer().State(ctx)).Used() < 0.9 })
			testkit.Must(t, n.own(fmt.Sprint("visitor", round, "-"), 100, time.Minute).Close(testkit.Context(t)))
		}
		wantTooSmall(true)
		config := testkit.Value(js.Stream(ctx, "KV_tunnels")).CachedInfo().Config
		config.MaxBytes = 4 << 20
		testkit.Value(js.UpdateStream(ctx, config))
		testkit.Value(b.Delete(ctx, "tunnel.last", kv.DeleteOptions{})) // a change makes the cleaner look
		wantTooSmall(false)
	})
}

func TestRemovalFromAFullBucketIsRecorded(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		b, ctx := s.open("tunnels", natskv.BucketConfig{MaxBytes: 16 << 10}), testkit.Context(t)
		testkit.Value(b.Heartbeats(ctx, true))
		for i := 0; ; i++ {
			_, err := b.Delete(ctx, fmt.Sprint("tunnel.a", i), kv.DeleteOptions{})
			if b.Trimmer().IsFull(err) {
				break
			}
			testkit.Must(t, err)
		}
		startNode(t, b)
		testkit.Eventually(t, "the oldest markers go, up to the record", func() bool {
			state := testkit.Value(b.Trimmer().State(ctx))
			return state.Used() <= 0.8 && state.Early.UpTo == testkit.Value(b.Info(ctx)).First-1
		})
	})
}
