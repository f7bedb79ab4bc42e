package writes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// withUsers adds an admin, and users with exactly the permissions that are printed for their roles.
func withUsers(o *server.Options) {
	o.Users = []*server.User{{Username: "admin", Password: "p"}}
	for name, roles := range map[string][]natsperm.Role{"reader": {natsperm.Reader}, "syncer": {natsperm.Reader, natsperm.Syncer}} {
		allow := testkit.Value(natsperm.User{Buckets: []string{"one", "three"}, Roles: roles, InboxPrefix: "_INBOX"}.Permissions())
		o.Users = append(o.Users, &server.User{Username: name, Password: "p", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: allow.Publish}, Subscribe: &server.SubjectPermission{Allow: allow.Subscribe},
		}})
	}
}

func TestSyncMarkers(t *testing.T) {
	cluster := natstest.NewCluster(t, 3, natstest.Options{Tune: withUsers})
	ctx := testkit.Context(t)
	connect := func(user string) jetstream.JetStream {
		nc := testkit.Value(cluster.Connect(0, nats.UserInfo(user, "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if user != "reader" && errors.Is(err, nats.ErrPermissionViolation) {
				t.Errorf("user %s: %v", user, err)
			}
		})))
		t.Cleanup(nc.Close)
		return testkit.Value(jetstream.New(nc))
	}
	follow := func(user, name string) *runtime.Fold {
		bucket := testkit.Value(natskv.Bind(ctx, connect(user), name, natskv.BucketConfig{}))
		s := testkit.Value(logstore.Open(t.TempDir()+"/fold.log", logstore.Options{Durability: logstore.None}))
		f := testkit.Value(runtime.NewBuilder(bucket, s, runtime.Options{Logger: slog.New(slog.DiscardHandler)}).Start(ctx))
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	admin := connect("admin")
	testkit.Value(natskv.Open(ctx, admin, "one", natskv.BucketConfig{Replicas: 1}))
	bucket := testkit.Value(natskv.Open(ctx, admin, "three", natskv.BucketConfig{Replicas: 3}))

	if err := follow("reader", "one").Sync(ctx); err != nil {
		t.Errorf("a reader of one replica: %v", err)
	}
	reader, syncer := follow("reader", "three"), follow("syncer", "three")
	err := reader.Sync(ctx)
	if denied, ok := errors.AsType[*natskv.PermissionError](err); !ok || !strings.Contains(denied.Subject, "_fold.check.") || !strings.Contains(err.Error(), "role syncer") {
		t.Errorf("a reader of three replicas: %v", err)
	}

	testkit.Value(bucket.InstallFence(ctx, "token"))
	fence := testkit.Value(bucket.FenceRecord(ctx)).Revision
	plain := testkit.Value(admin.KeyValue(ctx, "three"))
	var written uint64
	for range 10 {
		written = testkit.Value(bucket.Put(ctx, "a", []byte("1"), kv.PutOptions{Fence: fence})).Seq()
		if err := syncer.Sync(ctx); err != nil || syncer.Cursor().Revision() <= written {
			t.Fatalf("at %v after the write at %d: %v", syncer.Cursor(), written, err)
		}
	}
	if err := reader.WaitApplied(ctx, runtime.Seq(written)); err != nil {
		t.Errorf("the reader after its denial: %v", err)
	}
	if keys := testkit.Value(plain.Keys(ctx)); slices.ContainsFunc(keys, func(k string) bool { return strings.HasPrefix(k, "_fold.check.") }) {
		t.Errorf("another client lists %q", keys)
	}
	_, err = bucket.WriteBatch(ctx, kv.Batch{Match: &written, Ops: []kv.BatchOp{{Kind: kv.BatchPut, Key: "a", Value: []byte("2")}}})
	if _, ok := errors.AsType[*kv.MatchError](err); !ok {
		t.Errorf("Match across a marker: %v", err)
	}
}

func TestSyncIsRefusedOnABucketThatSourcesAnother(t *testing.T) {
	ctx := testkit.Context(t)
	nc := testkit.Value(natstest.New(t).Connect())
	defer nc.Close()
	js := testkit.Value(jetstream.New(nc))
	testkit.Value(natskv.Open(ctx, js, "hub", natskv.BucketConfig{}))
	site := testkit.Value(natskv.Open(ctx, js, "site", natskv.BucketConfig{}))
	f := startFold(t, site, runtime.Options{})
	if err := f.Sync(ctx); err != nil {
		t.Fatal(err)
	}
	config := testkit.Value(js.Stream(ctx, "KV_site")).CachedInfo().Config
	config.Sources = []*jetstream.StreamSource{{Name: "KV_hub"}}
	testkit.Value(js.UpdateStream(ctx, config))
	if refusal, ok := errors.AsType[*kv.UnsupportedError](f.Sync(ctx)); !ok || refusal.Setting != "Sources" {
		t.Errorf("with a source: %v", refusal)
	}
	config.Sources = nil
	testkit.Value(js.UpdateStream(ctx, config))
	if err := f.Sync(ctx); err != nil {
		t.Errorf("after the source was removed: %v", err)
	}
}

// Other nodes keep storing markers. This one then stores few of its own, and still reads each write that precedes its Sync.
func TestACrowdSharesMarkers(t *testing.T) {
	nc := testkit.Value(natstest.NewCluster(t, 3).Connect(0))
	defer nc.Close()
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	js := testkit.Value(jetstream.New(nc))
	bucket := testkit.Value(natskv.Open(ctx, js, "three", natskv.BucketConfig{Replicas: 3}))
	f := startFold(t, bucket, runtime.Options{})
	for range 20 { // no more nodes count as asking than the bucket has consumers
		testkit.Value(js.CreateConsumer(ctx, "KV_three", jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, Replicas: 1, InactiveThreshold: time.Hour}))
	}
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	others.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			header := nats.Header{"KV-Operation": {"DEL"}, "Fold-Asker": {fmt.Sprintf("%012d", i%100)}}
			_, _ = js.PublishMsg(ctx, &nats.Msg{Subject: "$KV.three." + kv.CheckKey(1), Header: header}) // the next one will do
		}
	})
	for shared := 0; shared < 5; {
		written := testkit.Value(bucket.Put(ctx, "a", []byte("1"), kv.PutOptions{})).Seq()
		if err := f.Sync(ctx); err != nil || f.Status().Settled < written {
			t.Fatalf("after %d shared markers, settled at %d after the write at %d: %v", shared, f.Status().Settled, written, err)
		}
		if own, _ := bucket.Entry(ctx, kv.CheckKey(0)); own.Version.Seq() < written {
			shared++
		}
	}
}

func startFold(t *testing.T, bucket *natskv.Bucket, o runtime.Options) *runtime.Fold {
	o.Logger = slog.New(slog.DiscardHandler)
	s := testkit.Value(logstore.Open(t.TempDir()+"/fold.log", logstore.Options{Durability: logstore.None}))
	f := testkit.Value(runtime.NewBuilder(bucket, s, o).Start(t.Context()))
	t.Cleanup(func() { _ = f.Close() })
	return f
}
