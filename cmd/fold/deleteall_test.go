package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestDeleteAllSeesKeptRows(t *testing.T) {
	w := newKeptWorld(t, 3, "")
	w.expect("delete App tenant=a --all --purge --yes", cli.ExitOK, "3 rows of App with tenant=a purged")
	w.wantApps("a", "")
	w.wantApps("b", "n0 old true, n1 old true, n2 old true")

	w.evict()
	testkit.Must(t, w.nodes[0].Close())
	w.expectNoWrite("delete App tenant=b --all --yes", cli.ExitFailed, "no running node", "--force")
	w.expect("delete App tenant=b --all --yes --force", cli.ExitOK, "warning", "0 rows")
}

// appSchema returns a folder with keptSchema.
func appSchema(tb testing.TB) string {
	dir := tb.TempDir()
	testkit.Must(tb, os.WriteFile(filepath.Join(dir, "a.proto"), []byte(keptSchema), 0o600))
	return dir
}

// storeApps writes n apps of a tenant, as another client would.
func storeApps(tb testing.TB, js jetstream.JetStream, bucket, tenant string, n int) {
	for i := range n {
		name := fmt.Sprint("n", i)
		value := fmt.Appendf(nil, "\x0a%c%s\x12%c%s", len(tenant), tenant, len(name), name)
		subject := "$KV." + bucket + ".app." + tenant + "." + name
		testkit.Value(js.PublishAsync(subject, value, jetstream.WithStallWait(time.Minute)))
	}
	testkit.Receive(tb, "the acknowledgements", js.PublishAsyncComplete())
}

func TestDeleteAllOnThreeReplicas(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	ctx, nc := testkit.Context(t), testkit.Value(natstest.NewCluster(t, 3).Connect(0))
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	db := testkit.Value(fold.Open(ctx, nc, t.TempDir(), admin.Admin, nodetest.Log(t), nodetest.NoBallast,
		fold.CreateBucket(fold.BucketConfig{Replicas: 3, History: 3}), fold.Join("a", nil)))
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	for _, tenant := range []string{"a", "b", "c"} {
		storeApps(t, js, "admin", tenant, 1500)
	}

	if n, err := db.Tables.App.DeleteAll(ctx, admin.AppByTenant("a"), fold.Purge()); n != 1500 || err != nil {
		t.Errorf("DeleteAll returned %d, %v; want 1500 rows", n, err)
	}
	ctx = testkit.Context(t)
	testkit.Value(db.Fence(ctx, "mine"))
	args := strings.Fields("delete App tenant=b --all --purge --yes --wait --server " + nc.ConnectedUrl())
	args = append(args, "--schema", appSchema(t), "--bucket", "admin")
	if r := run(t, nil, args...); r.code != cli.ExitFailed || !strings.Contains(r.err, "--fencing-token") {
		t.Errorf("without the token, the command exits with %d and says %q, want a hint at it", r.code, r.err)
	}
	r := run(t, nil, append(args, "--fencing-token", "mine")...)
	if r.code != cli.ExitOK || !strings.Contains(r.out, "1500 rows") {
		t.Errorf("the command exits with %d and says %q, %q; want 1500 rows", r.code, r.out, r.err)
	}
	if got, err := db.Tables.App.Count(testkit.Context(t), admin.AppAll()); got != 1500 || err != nil {
		t.Errorf("the node has %d apps (%v), want 1500", got, err)
	}
}

func TestDeleteAllThroughAMirror(t *testing.T) {
	t.Parallel()
	ctx, nc := testkit.Context(t), nodetest.Connect(t, natstest.New(t))
	js := testkit.Value(jetstream.New(nc))
	origin := testkit.Value(natskv.Open(ctx, js, "admin", natskv.BucketConfig{}))
	mirror := jetstream.KeyValueConfig{Bucket: "site", Mirror: &jetstream.StreamSource{Name: "admin"}}
	testkit.Value(js.CreateKeyValue(ctx, mirror))
	onMirror := func(c *fold.Config) { c.BucketName = "site" }
	db := testkit.Value(fold.Open(ctx, nc, t.TempDir(), admin.Admin, onMirror, nodetest.Log(t), nodetest.NoBallast))
	t.Cleanup(func() { testkit.Must(t, db.Close()) })

	for _, rows := range []int{2, 100} {
		storeApps(t, js, "admin", "a", rows)
		if n, err := db.Tables.App.DeleteAll(ctx, admin.AppByTenant("a"), fold.Purge()); n != rows || err != nil {
			t.Errorf("DeleteAll returned %d, %v; want %d rows", n, err, rows)
		}
		if got, err := db.Tables.App.Count(ctx, admin.AppAll()); got != 0 || err != nil {
			t.Errorf("the node has %d apps (%v), want none", got, err)
		}
	}
	for k, err := range origin.Keys(ctx, kv.AllKeys()) {
		t.Errorf("the origin has the key %s (%v), want none", k.Key, err)
	}
}

func TestServersDeleteAllAsAWriter(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		writer := roleUser{name: "test", role: "writer", inbox: "_INBOX"}
		users := "{user: admin, password: p}\n" + writer.entry(t, natsperm.User.Permissions)
		p := natstest.NewProcess(t, v, "authorization {users: [\n"+users+"]}")
		ctx, js := testkit.Context(t), roleUser{name: "admin", inbox: "_INBOX"}.connect(t, p)
		testkit.Value(natskv.Open(ctx, js, "test", natskv.BucketConfig{}))
		storeApps(t, js, "test", "a", 3)
		storeApps(t, js, "test", "b", 2)

		b := testkit.Value(natskv.Bind(ctx, writer.connect(t, p), "test", natskv.BucketConfig{}))
		apps := admin.NewAppWriter(b, runtime.WithLogicalBucket("admin"))
		if n, err := apps.DeleteAll(ctx, admin.AppByTenant("a"), fold.Purge()); n != 3 || err != nil {
			t.Errorf("DeleteAll returned %d, %v; want 3 rows", n, err)
		}

		command := "delete App name=n1 --all --purge --yes --server nats://test:p@" + js.Conn().ConnectedAddr()
		r := run(t, nil, append(strings.Fields(command), "--schema", appSchema(t))...)
		if r.code != cli.ExitOK || !strings.HasPrefix(r.out, "1 row of App") || r.err != "" {
			t.Errorf("the command exits with %d and says %q, %q; want 1 row", r.code, r.out, r.err)
		}
	})
}

// BenchmarkDeleteAll purges a tenant's rows. The peer lists them with nats.go, and purges them one by one, or with
// asynchronous publishes. Only the command connects each time.
func BenchmarkDeleteAll(b *testing.B) {
	for _, rows := range []int{10, 20_000} {
		for _, way := range []string{"nats.go", "nats.go async", "writer", "node", "command"} {
			b.Run(fmt.Sprint(rows, " rows/", way), func(b *testing.B) {
				srv := natstest.New(b)
				nc := testkit.Value(srv.Connect())
				b.Cleanup(nc.Close)
				js := testkit.Value(jetstream.New(nc))
				bucket := testkit.Value(natskv.Open(b.Context(), js, "admin", natskv.BucketConfig{}))
				purge, settle := purgerOf(b, way, js, bucket)
				for i := 0; b.Loop(); i++ {
					b.StopTimer()
					tenant := fmt.Sprint("t", i)
					storeApps(b, js, "admin", tenant, rows)
					settle()
					b.StartTimer()
					purge(b.Context(), tenant)
				}
			})
		}
	}
}

// purgerOf returns one way to purge a tenant, and a function that waits until it has seen all writes.
func purgerOf(
	b *testing.B, way string, js jetstream.JetStream, bucket kv.Bucket,
) (purge func(ctx context.Context, tenant string), settle func()) {
	apps, settle := admin.NewAppWriter(bucket), func() {}
	switch way {
	case "node":
		db := testkit.Value(fold.Open(b.Context(), js.Conn(), b.TempDir(), admin.Admin, nodetest.NoBallast))
		b.Cleanup(func() { testkit.Must(b, db.Close()) })
		apps, settle = db.Tables.App.AppWriter, func() { testkit.Must(b, db.Sync(b.Context())) }
		fallthrough
	case "writer":
		return func(ctx context.Context, tenant string) {
			testkit.Value(apps.DeleteAll(ctx, admin.AppByTenant(tenant), fold.Purge()))
		}, settle
	case "command":
		args := strings.Fields("--all --purge --yes --bucket admin --server " + js.Conn().ConnectedUrl())
		args = append(args, "--schema", appSchema(b))
		return func(ctx context.Context, tenant string) {
			p := &program{env: func(string) string { return "" }, progressAfter: time.Hour}
			p.Stdout, p.Stderr = io.Discard, b.Output()
			if code := p.run(ctx, append([]string{"delete", "App", "tenant=" + tenant}, args...)); code != cli.ExitOK {
				b.Fatalf("the command exits with %d", code)
			}
		}, settle
	}

	store := testkit.Value(js.KeyValue(b.Context(), "admin"))
	return func(ctx context.Context, tenant string) {
		for key := range testkit.Value(store.ListKeysFiltered(ctx, "app."+tenant+".*")).Keys() {
			if way == "nats.go" {
				testkit.Must(b, store.Purge(ctx, key))
				continue
			}
			header := nats.Header{"KV-Operation": {"PURGE"}, "Nats-Rollup": {"sub"}}
			m := &nats.Msg{Subject: "$KV.admin." + key, Header: header}
			testkit.Value(js.PublishMsgAsync(m, jetstream.WithStallWait(time.Minute)))
		}
		testkit.Receive(b, "the acknowledgements", js.PublishAsyncComplete())
	}, settle
}
