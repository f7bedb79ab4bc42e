package owners

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// startIn starts a node on the store in dir.
func startIn(t *testing.T, b kv.Bucket, dir string) *node {
	o := noRoutineAudits()
	o.Logger = testkit.Logger(t, "the node")
	builder := runtime.NewBuilder(b, testkit.Value(logstore.Open(filepath.Join(dir, "fold"), logstore.Options{})), o)
	n := &node{t: t, tunnels: testkit.Value(ownedv1fold.RegisterTunnel(builder))}
	n.Fold = testkit.Value(builder.Start(t.Context()))
	t.Cleanup(func() { testkit.Must(t, n.Close()) })
	return n
}

// storeOf returns the directory of a node that has caught up and stopped.
func storeOf(t *testing.T, b kv.Bucket) string {
	dir := t.TempDir()
	n := startIn(t, b, dir)
	testkit.Must(t, n.WaitHydrated(testkit.Context(t)))
	testkit.Must(t, n.Close())
	return dir
}

func (n *node) wantRowsAfter(wait func(context.Context) error, want int) {
	n.t.Helper()
	testkit.Must(n.t, wait(testkit.Context(n.t)))
	if got := n.rows(); got != want {
		n.t.Fatalf("%d rows after the wait, want %d", got, want)
	}
}

func TestRestartAfterMarkersWereRemoved(t *testing.T) {
	for _, stay := range []int{0, 1} { // without an old row, the cursor expires
		synctest.Test(t, func(t *testing.T) {
			l, nodes := fleet(t, 1)
			nodes[0].own("stays", stay, ttl)
			goes := nodes[0].own("goes", 300, ttl)
			dir := storeOf(t, l)
			testkit.Must(t, goes.Close(t.Context()))
			time.Sleep(time.Minute)
			removeEarly(t, l)
			back := startIn(t, l, dir)
			back.wantRowsAfter(back.WaitHydrated, stay)
		})
	}
}

func TestAStartDoesNotWaitForTheAuditOfALateGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		nodes[0].own("stays", 1, ttl)
		goes := nodes[0].own("goes", 300, ttl)
		dir := storeOf(t, l)
		testkit.Must(t, goes.Close(t.Context()))
		time.Sleep(time.Minute)
		removeEarly(t, l)
		l.Inject(kvtest.Fault{At: kvtest.PointList, Delay: 20 * time.Second})
		back, began := startIn(t, l, dir), time.Now()
		runtime.CatchUpAtStart(t.Context(), back.Fold)
		if s, took := back.Status(), time.Since(began); s.Applied != s.Head || s.Hydrated || took > time.Second {
			t.Errorf("after %v: applied %d of %d, hydrated %v", took, s.Applied, s.Head, s.Hydrated)
		}
		back.wantRowsAfter(back.WaitHydrated, 1)
	})
}

// unchecked is a log whose state a node can't read, so that its late gaps stay.
type unchecked struct{ *kvtest.Log }

func (unchecked) Trimmer() trim.Log { return noState{} }

type noState struct{ trim.Log }

func (noState) LocalState(ctx context.Context) (trim.Bucket, error) {
	<-ctx.Done()
	return trim.Bucket{}, ctx.Err()
}

func TestLateGapOutlastsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 2)
		nodes[0].own("stays", 1, ttl)
		goes := nodes[0].own("goes", 300, ttl)
		dir := storeOf(t, l)
		testkit.Must(t, goes.Close(t.Context()))
		time.Sleep(time.Minute)
		removeEarly(t, l)
		back := startIn(t, unchecked{l}, dir)
		time.Sleep(time.Second)
		if s := back.Status(); s.Applied != 602 || s.Settled != 301 || s.Hydrated {
			t.Fatalf("applied %d, settled %d, hydrated %v", s.Applied, s.Settled, s.Hydrated)
		}
		testkit.Must(t, back.Close())
		back = startIn(t, l, dir)
		back.wantRowsAfter(back.Sync, 1)
	})
}

func TestShortAbsenceNeedsNoAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		nodes[0].own("stays", 1, ttl)
		dir := storeOf(t, l)
		testkit.Must(t, nodes[0].own("goes", 50, ttl).Close(t.Context()))
		time.Sleep(time.Minute)
		back := startIn(t, l, dir)
		back.wantRowsAfter(back.WaitHydrated, 1)
		if audit := back.Status().Audit; audit != nil {
			t.Errorf("it has audited: %+v", audit)
		}
	})
}

// crowdedBytes is the limit of a bucket that crowd fills so far that markers go early.
const crowdedBytes = 64 << 10

func crowd(t *testing.T, b kv.Bucket) {
	testkit.Value(b.Put(testkit.Context(t), "ballast", make([]byte, crowdedBytes*82/100), kv.PutOptions{}))
}

func TestSyncAfterRemovalsFromAReplicatedBucket(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	url, ctx := natstest.NewCluster(t, 3).Servers[0].URL(), testkit.Context(t)
	b := openBucket(t, url, "tunnels", natskv.BucketConfig{Replicas: 3, MaxBytes: crowdedBytes})
	crowd(t, b)
	n := startNode(t, b)
	n.own("stays", 1, time.Minute)
	goes := n.own("goes", 20, time.Minute)
	dir := storeOf(t, b)
	testkit.Must(t, goes.Close(ctx))
	testkit.Eventually(t, "the markers go", func() bool {
		info, err := b.Info(ctx)
		return err == nil && info.Messages-info.Reserved == 3
	})
	back := startIn(t, b, dir)
	back.wantRowsAfter(back.Sync, 1)
}

// Earlier releases printed the role session without the right to purge.
func TestCleanerThatMayNotPurge(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const purge = "$JS.API.STREAM.PURGE.KV_tunnels"
	roles := []natsperm.Role{natsperm.Writer, natsperm.Session}
	allow := testkit.Value(natsperm.User{Buckets: []string{"tunnels"}, Roles: roles, InboxPrefix: "_INBOX"}.Permissions())
	allow.Publish = slices.DeleteFunc(allow.Publish, func(subject string) bool { return subject == purge })
	rights := strings.ReplaceAll(string(testkit.Value(json.Marshal(allow))), `\u003e`, ">")
	users := fmt.Sprintf("authorization {users: [{user: admin, password: p}, {user: old, password: p, permissions: %s}]}", rights)
	p, ctx := natstest.NewProcess(t, natstest.Newest, users), testkit.Context(t)
	crowd(t, openBucket(t, p.URL(), "tunnels", natskv.BucketConfig{MaxBytes: crowdedBytes}, nats.UserInfo("admin", "p")))
	var denials atomic.Int32
	start := func() *node {
		nc := testkit.Value(p.Connect(nats.UserInfo("old", "p"), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) { denials.Add(1) })))
		t.Cleanup(nc.Close)
		return startNode(t, testkit.Value(natskv.Bind(ctx, testkit.Value(jetstream.New(nc)), "tunnels", natskv.BucketConfig{})))
	}
	cleaner := start()
	testkit.Must(t, cleaner.own("closes", 20, time.Minute).Close(ctx))
	testkit.Eventually(t, "a purge is denied", func() bool { return denials.Load() > 0 })
	dying := start()
	dying.own("dies", 3, sessionTTL)
	testkit.Eventually(t, "the rows arrive", func() bool { return cleaner.rows() == 3 })
	dying.down.Store(true)
	testkit.Eventually(t, "the rows go", func() bool { return cleaner.rows() == 0 })
	if got := denials.Load(); got >= 10 {
		t.Errorf("%d denials for two nodes", got)
	}
}
