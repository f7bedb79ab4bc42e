package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

const keptSchema = `syntax = "proto3";
package admin.v1;
import "fold/v1/options.proto";
option (fold.v1.file) = {bucket: "test"};
message App {
  option (fold.v1.table) = {key: "app.{tenant}.{name}"};
  string tenant = 1; string name = 2; Spec spec = 4;
  bool healthy = 5 [(fold.v1.field).status = true];
}
message Spec { string origin = 1; }`

// keptWorld has apps that only its nodes have.
type keptWorld struct {
	*applyWorld
	nodes []*fold.DB[admin.AdminTables]
}

// newKeptWorld starts a node for each scope, and evicts the given number of apps for the tenants a and b.
func newKeptWorld(t *testing.T, apps int, scopes ...string) *keptWorld {
	w := &keptWorld{applyWorld: newApplyWorld(t)}
	w.file("proto/a.proto", keptSchema)
	w.reconfigure(func(c *jetstream.StreamConfig) { c.MaxBytes, c.Discard = 8<<20, jetstream.DiscardOld })
	for _, scope := range scopes {
		onTest := func(c *fold.Config) { c.BucketName = "test" }
		db := testkit.Value(fold.Open(testkit.Context(t), nodetest.Connect(t, w.srv), t.TempDir(), admin.Admin,
			fold.KeepEvictedRows(),
			onTest, fold.Scope(scope), nodetest.Log(t), nodetest.NoBallast))
		t.Cleanup(func() { testkit.Must(t, db.Close()) })
		testkit.Eventually(t, "the node has no doubt", func() bool { return db.Status().Owed == "" })
		w.nodes = append(w.nodes, db)
	}

	writer := admin.NewAppWriter(w.bucket, runtime.WithLogicalBucket("admin"))
	for i := range 2 * apps {
		app := &adminv1.App{Tenant: "ab"[i%2:][:1], Name: fmt.Sprint("n", i/2), Healthy: true}
		app.Spec = &adminv1.Spec{Origin: "old"}
		testkit.Value(writer.Put(testkit.Context(t), app))
	}
	w.evict()
	for _, tenant := range []string{"a", "b"} {
		testkit.Eventually(t, "a node answers", func() bool {
			args := []string{"get", "App", "tenant=" + tenant, "name=n0", "--schema", w.dir + "/proto"}
			return run(t, nil, append(args, "--server", w.srv.URL())...).code == cli.ExitOK
		})
	}
	return w
}

func (w *keptWorld) catchUp() {
	last := testkit.Value(w.bucket.Info(testkit.Context(w.t))).Last
	for _, db := range w.nodes {
		testkit.Must(w.t, db.WaitApplied(testkit.Context(w.t), kv.Revision(last)))
	}
}

// evict removes all values once the nodes have read them. On this bucket that is the same to them as an eviction.
func (w *keptWorld) evict() {
	w.catchUp()
	ctx := testkit.Context(w.t)
	testkit.Must(w.t, testkit.Value(w.js.Stream(ctx, "KV_test")).Purge(ctx))
}

// wantApps compares the apps of a tenant on the first node, each as its name, its origin and whether it is healthy.
func (w *keptWorld) wantApps(tenant, want string) {
	w.t.Helper()
	w.catchUp()
	var apps []string
	for row, err := range w.nodes[0].Tables.App.List(testkit.Context(w.t), admin.AppByTenant(tenant)) {
		testkit.Must(w.t, err)
		apps = append(apps, fmt.Sprint(row.Key.Name, " ", row.Value.GetSpec().GetOrigin(), " ", row.Value.GetHealthy()))
	}
	if got := strings.Join(apps, ", "); got != want {
		w.t.Errorf("the node has the apps %q, want %q", got, want)
	}
}

func TestRowCommandsSeeKeptRows(t *testing.T) {
	w := newKeptWorld(t, 3, "")
	if out := w.expect("get App tenant=a", cli.ExitOK); strings.Count(out, "\n") != 3 {
		t.Errorf("got the rows %q, want 3", out)
	}
	w.expect("get App tenant=a name=n1", cli.ExitOK, "old")
	w.file("row.yaml", "{tenant: a, name: n1, spec: {origin: new}}")
	w.expectNoWrite("put App -f DIR/row.yaml --create", cli.ExitFailed, "the nodes keep it")
	w.expectNoWrite("put App -f DIR/row.yaml --if-revision 1", cli.ExitFailed, "its revision is 3")

	w.expect("put App -f DIR/row.yaml --if-revision 3", cli.ExitOK, "replaced")
	w.expect("delete App tenant=a name=n0 --if-revision 1", cli.ExitOK)
	w.expect("delete App tenant=a name=n2", cli.ExitOK)
	w.wantApps("a", "n1 new false")

	w.evict()
	r := run(t, nil, "get", "App", "tenant=a", "name=n0", "--schema", w.dir+"/proto", "--server", w.srv.URL())
	if r.code == cli.ExitOK || strings.Contains(r.err, "nodes may have") {
		t.Errorf("fold get of a deleted row exits with %d and says %q, want a plain failure", r.code, r.err)
	}
	if streams := testkit.Value(w.js.AccountInfo(testkit.Context(t))).Streams; streams != 1 {
		t.Errorf("the account has %d streams, want 1, since a command needs no copy of a store", streams)
	}
}

func TestApplySeesKeptRows(t *testing.T) {
	for name, scopes := range map[string][]string{"whole": {""}, "scoped": {"app.a.", "app.b."}} {
		t.Run(name, func(t *testing.T) {
			w := newKeptWorld(t, 3, scopes...)
			w.file("rows/a.yaml", "App:\n- {tenant: a, name: n0, spec: {origin: new}}\n"+
				"- {tenant: a, name: n1, spec: {origin: old}}\n- {tenant: a, name: n3}\n- {tenant: b, name: n0}\n")
			w.expect("apply -f DIR/rows --prune App:tenant=a --yes --force --undo DIR/undo.yaml", cli.ExitOK,
				"1 to add, 2 to change, 1 to delete", "since the bucket has evicted it")
			w.wantApps("a", "n0 new true, n1 old true, n3  false")

			w.evict()
			w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitOK)
			w.wantApps("a", "n0 old true, n1 old true, n2 old false")
		})
	}
}

func TestALargePruneOfKeptRows(t *testing.T) {
	w := newKeptWorld(t, 1500, "")
	w.file("rows/a.yaml", "App:\n- {tenant: a, name: n7, spec: {origin: new}}\n")
	w.expect("apply -f DIR/rows --prune App:tenant=a --yes --force", cli.ExitOK, "1499 to delete")
	w.wantApps("a", "n7 new true")
}

func TestCommandsWarnIfNoNodeAnswers(t *testing.T) {
	w := newKeptWorld(t, 1, "")
	testkit.Must(t, w.nodes[0].Close())
	w.expect("get App tenant=a", cli.ExitOK, "nodes may have more rows")
	w.file("row.yaml", "{tenant: a, name: n0}")
	w.expect("put App -f DIR/row.yaml --create", cli.ExitOK, "no node has ruled out")
}
