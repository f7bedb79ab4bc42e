package main

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/recovery"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file has the fleet of the tests of fold recover.

// lossFleet is a bucket, its nodes, and the rows that they should serve.
type lossFleet struct {
	*world
	t      *testing.T
	config natskv.BucketConfig
	// rows maps TENANT.DOMAIN to the route's node.
	rows map[string]string
}

// lossNode is a node of a lossFleet. db is nil while it is down.
type lossNode struct {
	name, dir, url string
	// tenant is the node's scope, or "" for all keys.
	tenant  string
	options []fold.Option
	db      *fold.DB[ft.TestTables]
}

func newLossFleet(t *testing.T, config natskv.BucketConfig, o natstest.Options) *lossFleet {
	t.Parallel()
	return &lossFleet{world: newWorld(t, config, o), t: t, config: config, rows: map[string]string{}}
}

func (f *lossFleet) add(name, tenant string, options ...fold.Option) *lossNode {
	n := &lossNode{name: name, dir: f.t.TempDir(), url: f.srv.URL(), tenant: tenant, options: options}
	f.start(n)
	return n
}

func (f *lossFleet) start(n *lossNode) {
	options := []fold.Option{nodetest.NoBallast, nodetest.Log(f.t), fold.Join(n.name, nil)}
	if n.tenant != "" {
		options = append(options, fold.Scope("route."+n.tenant+"."))
	}

	ctx := testkit.Context(f.t)
	nc := testkit.Value(fold.Connect(ctx, n.url, nodetest.LogErrors(f.t)))
	f.t.Cleanup(nc.Close)
	options = append(options, fold.KeepEvictedRows())
	n.db = testkit.Value(fold.Open(ctx, nc, n.dir, ft.Test, append(options, n.options...)...))
	f.t.Cleanup(func() { f.stop(n) })
}

func (f *lossFleet) stop(n *lossNode) {
	if n.db != nil {
		testkit.Must(f.t, n.db.Close())
		n.db = nil
	}
}

// set writes some rows, each named TENANT.DOMAIN, or deletes them if the value is "".
func (f *lossFleet) set(value string, names ...string) {
	for _, name := range names {
		if value == "" {
			f.remove(f.t, "route."+name)
			delete(f.rows, name)
			continue
		}

		tenant, domain, _ := strings.Cut(name, ".")
		route := &foldtestv1.Route{Tenant: tenant, Domain: domain, NodeId: value}
		testkit.Value(ft.NewRouteWriter(f.bucket).Put(testkit.Context(f.t), route))
		f.rows[name] = value
	}
}

// catchUp waits until the nodes have applied the bucket's last revision.
func (f *lossFleet) catchUp(nodes ...*lossNode) {
	for _, n := range nodes {
		testkit.Must(f.t, n.db.WaitApplied(testkit.Context(f.t), kv.Revision(f.last(f.t))))
	}
}

func (f *lossFleet) recreate() {
	testkit.Must(f.t, f.js.DeleteKeyValue(testkit.Context(f.t), "test"))
	f.create(f.t, f.config)
}

// backUp returns a function that restores the bucket as it is now.
func (f *lossFleet) backUp() (restore func()) {
	backup := natstest.BackUp(f.t, f.js.Conn(), "KV_test")
	return func() {
		testkit.Must(f.t, f.js.DeleteKeyValue(testkit.Context(f.t), "test"))
		backup.Restore(f.t, f.js.Conn())
	}
}

// copyFiles is like backUp, but copies the stream's files on the server's disk. The bucket keeps its creation time.
func (f *lossFleet) copyFiles(disk string) (restore func()) {
	replace := func(to, from string) {
		f.srv.Stop()
		testkit.Must(f.t, os.RemoveAll(to))
		testkit.Must(f.t, os.CopyFS(to, os.DirFS(from)))
		testkit.Must(f.t, f.srv.Restart())
		testkit.Retry(f.t, func() error { return f.js.Conn().Flush() })
	}

	stream, backup := filepath.Join(disk, "jetstream", "$G", "streams", "KV_test"), f.t.TempDir()
	replace(backup, stream)
	return func() { replace(stream, backup) }
}

// evict removes all messages, as a limit would.
func (f *lossFleet) evict() {
	stream := testkit.Value(f.js.Stream(testkit.Context(f.t), "KV_test"))
	testkit.Must(f.t, stream.Purge(testkit.Context(f.t), jetstream.WithPurgeSequence(f.last(f.t)+1)))
}

// recover runs the command with --yes on a store, and checks its outcome.
func (f *lossFleet) recover(dir string, want recovery.Outcome, flags ...string) (r recovery.Result) {
	f.t.Helper()
	args := append([]string{"recover", dir, "--yes", "--json", "--server", f.srv.URL()}, flags...)
	out := run(f.t, nil, args...)

	wantCode := map[recovery.Outcome]int{recovery.Refused: 1, recovery.Elsewhere: 4}[want]
	if err := json.Unmarshal([]byte(out.out), &r); err != nil || r.Outcome != want || out.code != wantCode {
		f.t.Fatalf("got the exit code %d and %s%s, want %d and the outcome %s",
			out.code, out.out, out.err, wantCode, want)
	}
	return r
}

// wantNext checks that the command names another node.
func (f *lossFleet) wantNext(on, want *lossNode, flags ...string) recovery.Result {
	f.t.Helper()
	r := f.recover(on.dir, recovery.Elsewhere, flags...)
	if r.Next != want.name || r.Permitted {
		f.t.Fatalf("on %s, got the next node %q and a permit %t, want %q and none",
			on.name, r.Next, r.Permitted, want.name)
	}
	return r
}

// wantRefusal checks that the command refuses for some reasons, and writes nothing.
func (f *lossFleet) wantRefusal(dir string, flags []string, want ...string) []recovery.Obstacle {
	f.t.Helper()
	before := f.last(f.t)
	r := f.recover(dir, recovery.Refused, flags...)

	var got []string
	for _, o := range r.Obstacles {
		got = append(got, o.Reason)
	}
	if after := f.last(f.t); !slices.Equal(got, want) || after != before || r.Permitted {
		f.t.Fatalf("got %+v and %d writes, want the reasons %q, no write and no permit", r, after-before, want)
	}
	return r.Obstacles
}

// wantRows checks, without waiting, that the nodes follow the bucket and serve the right rows.
func (f *lossFleet) wantRows(nodes ...*lossNode) {
	f.t.Helper()
	for _, n := range nodes {
		got := map[string]string{}
		for row, err := range n.db.Tables.Route.List(testkit.Context(f.t), ft.RouteAll()) {
			testkit.Must(f.t, err)
			got[row.Key.Tenant+"."+row.Key.Domain] = row.Value.GetNodeId()
		}

		want := maps.Clone(f.rows)
		maps.DeleteFunc(want, func(name, _ string) bool {
			return n.tenant != "" && !strings.HasPrefix(name, n.tenant+".")
		})
		if !maps.Equal(got, want) || n.db.Err() != nil {
			f.t.Errorf("%s serves %v with the error %v, want %v and none", n.name, got, n.db.Err(), want)
		}
	}
}
