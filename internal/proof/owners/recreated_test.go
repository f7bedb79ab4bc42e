package owners

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

var adopts = runtime.Options{Repair: runtime.RepairOptions{AdoptNewLog: true}}

// logChanges each take a log back to where it was empty.
var logChanges = map[string]func(*testing.T, *kvtest.Log){
	"re-created":                 func(_ *testing.T, l *kvtest.Log) { l.Recreate() },
	"rewound":                    func(_ *testing.T, l *kvtest.Log) { l.Rewind(0) },
	"re-created with heartbeats": func(t *testing.T, l *kvtest.Log) { l.Recreate(); heartbeatsOf(t, l).Recreate() },
}

func eachLogChange(t *testing.T, f func(t *testing.T, change func(*kvtest.Log))) {
	for name, change := range logChanges {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(t, func(l *kvtest.Log) { change(t, l) }) })
		})
	}
}

// In this log, both terms get the same revisions.
func TestOldLeaderInAChangedLog(t *testing.T) {
	eachLogChange(t, func(t *testing.T, change func(*kvtest.Log)) {
		l := newLog("control")
		a := startNode(t, l, adopts)
		first := wantWin(t, a.campaign(), time.Second)
		old := ownedv1fold.NewPolicyWriter(a.bucket, first)
		testkit.Value(old.Put(t.Context(), &ownedv1.Policy{Id: "p"}))
		change(l)
		b := startNode(t, l)
		second := wantWin(t, b.campaign(), time.Second)
		testkit.Must(t, b.write(second))
		_, err := old.Put(t.Context(), &ownedv1.Policy{Id: "p"})
		wantFencedOut(t, err)

		next := a.campaign()
		second.Resign()
		testkit.Must(t, a.write(wantWin(t, next, ttl)))
		time.Sleep(ttl / 3)
		if first.Context().Err() == nil {
			t.Error("the first term has not ended")
		}
	})
}

// A write in flight carries only its fence's revision, and is stored if the new fence has the same.
func TestClaimsInRecreatedBucketsDiffer(t *testing.T) {
	ctx, url := testkit.Context(t), natstest.New(t).URL()
	nc := testkit.Value(natstest.Connect(url))
	defer nc.Close()
	var first uint64
	for i := range 5 {
		b := openBucket(t, url, "control", natskv.BucketConfig{})
		testkit.Value(b.ReplaceFence(ctx, fmt.Sprint(i), 0))
		if i == 0 {
			first = testkit.Value(b.FenceRecord(ctx)).Revision
		} else if _, err := b.Put(ctx, "row", nil, kv.PutOptions{Fence: first}); err != nil {
			return
		}
		testkit.Must(t, testkit.Value(jetstream.New(nc)).DeleteStream(ctx, "KV_control"))
	}
	t.Error("four buckets in a row stored a write under the fence of an earlier one")
}

func TestClaimsLeaveOnlyFenceAndCheckKeys(t *testing.T) {
	ctx, b := testkit.Context(t), openBucket(t, natstest.New(t).URL(), "control", natskv.BucketConfig{})
	var revision uint64
	for i := range 10 {
		testkit.Value(b.ReplaceFence(ctx, fmt.Sprint(i), revision))
		revision = testkit.Value(b.FenceRecord(ctx)).Revision
	}
	if got := testkit.Value(b.Info(ctx)).Subjects; got > 2*protocol.FenceKeys {
		t.Errorf("%d keys, want at most %d", got, 2*protocol.FenceKeys)
	}
}

func TestClaimInANearlyFullBucket(t *testing.T) {
	ctx, url := testkit.Context(t), natstest.New(t).URL()
	nc := testkit.Value(natstest.Connect(url))
	defer nc.Close()
	testkit.Value(testkit.Value(jetstream.New(nc)).CreateStream(ctx, jetstream.StreamConfig{
		Name: "KV_control", Subjects: []string{"$KV.control.>"}, MaxMsgs: 65, MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, AllowAtomicPublish: true,
	}))
	_, err := openBucket(t, url, "control", natskv.BucketConfig{}).ReplaceFence(ctx, "a", 0)
	testkit.Must(t, err)
}

func TestSessionInAChangedLog(t *testing.T) {
	eachLogChange(t, func(t *testing.T, change func(*kvtest.Log)) {
		l := newLog("tunnels")
		n := startNode(t, l, adopts)
		a := n.own("a", 10, ttl)
		time.Sleep(ttl)
		change(l)
		n.wantRows(ttl, 10)
		n.wantRows(3*ttl, 10)
		if got := a.restored.Load(); got == 0 || got > 2 {
			t.Errorf("%d restores", got)
		}
		testkit.Must(t, a.Close(t.Context()))
		n.wantRows(0, 0)
	})
}

func TestRowThatARewindBringsBackGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		n := startNode(t, l, adopts)
		a := n.own("a", 2, ttl)
		backup := testkit.Value(a.Put(t.Context(), tunnel("gone", 0)))
		testkit.Must(t, a.Delete(t.Context(), backup.Key()))
		n.wantRows(ttl, 2)
		l.Rewind(backup.Seq())
		n.wantRows(3*ttl, 2)
	})
}

// Another owner's row has the key and the revision that the session's had in the old log.
func TestCloseInAChangedLogKeepsTheRowsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		a := startNode(t, l, runtime.Options{Repair: runtime.RepairOptions{Mode: runtime.RepairOff}}).own("a", 1, ttl)
		time.Sleep(ttl)
		l.Recreate()
		n := startNode(t, l)
		n.own("a", 1, ttl)
		time.Sleep(ttl)
		testkit.Must(t, a.Close(t.Context()))
		n.wantRows(3*ttl, 1)
	})
}

// The cleaner has seen a dead session's row, and can't see yet that another has its key and revision.
func TestCleanerInAChangedLogKeepsTheRowsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		nodes[2].own("a", 1, ttl)
		time.Sleep(ttl)
		nodes[2].down.Store(true)
		l.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 100, Delay: 3 * ttl})
		l.Recreate()
		testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), tunnel("a", 0)))
		time.Sleep(2 * ttl)
		if last := l.Bounds().Last; last != 1 {
			t.Errorf("the log is at revision %d: the row was deleted", last)
		}
	})
}

func TestBothBucketsAreRecreatedOnAServer(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := testkit.Context(t)
		recreate := func(names ...string) {
			for _, name := range names {
				testkit.Must(t, s.jetStream().DeleteStream(ctx, "KV_"+name))
			}
			s.open(names[0], natskv.BucketConfig{})
		}
		start := func(name string) *node { return startNode(t, s.open(name, natskv.BucketConfig{}), adopts) }

		edge := start("tunnels")
		a := edge.own("a", 3, sessionTTL)
		for _, names := range [][]string{{"tunnels"}, {"tunnels", "tunnels-owners"}} {
			testkit.Eventually(t, "the rows arrive", func() bool { return edge.rows() == 3 })
			before := a.restored.Load()
			recreate(names...)
			fresh := start("tunnels")
			testkit.Eventually(t, "the rows are written again", func() bool { return a.restored.Load() > before && fresh.rows() == 3 })
		}

		leader := start("control")
		term := testkit.Value(leader.Campaign(ctx, termTTL))
		old := ownedv1fold.NewPolicyWriter(leader.bucket, term)
		testkit.Value(old.Put(ctx, &ownedv1.Policy{Id: "p"}))
		recreate("control", "control-owners")
		next := start("control")
		testkit.Must(t, next.write(testkit.Value(next.Campaign(ctx, termTTL))))
		_, err := old.Put(ctx, &ownedv1.Policy{Id: "p"})
		wantFencedOut(t, err)
		<-term.Context().Done()
		if errors.Is(context.Cause(term.Context()), context.DeadlineExceeded) {
			t.Error("the old term has not ended")
		}
	})
}
