// Package foldtest opens generated tables in memory, for unit tests. It needs no server and no disk, and works inside a
// testing/synctest bubble.
//
// This is a whole main_test.go for a project from "protoc-gen-fold init". Replace example.com/edge with your module's
// path, and run "go mod tidy".
//
//	package main
//
//	import (
//		"testing"
//
//		edgev1 "example.com/edge/gen/edge/v1"
//		"example.com/edge/gen/edge/v1/edgev1fold"
//
//		"github.com/typedfold/fold/foldtest"
//	)
//
//	func TestRoute(t *testing.T) {
//		db := foldtest.Open(t, edgev1fold.Edge) // takes the options of fold.Open
//
//		row := &edgev1.Route{Tenant: "acme", Domain: "shop.example.com", Origin: "web:80"}
//		if _, err := db.Tables.Route.Put(t.Context(), row); err != nil { // hooks have run when it returns
//			t.Fatal(err)
//		}
//
//		key := edgev1fold.RouteKey{Tenant: "acme", Domain: "shop.example.com"}
//		route, _, err := db.Tables.Route.Get(t.Context(), key)
//		if err != nil || route.GetOrigin() != "web:80" {
//			t.Fatalf("got %v, %v; want the origin web:80", route, err)
//		}
//	}
//
// Everything but the bucket, the stream and the file system is the code that runs in production. [Start] opens a node that
// a test can cut off and crash.
package foldtest

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// dir is the store's directory in its own file system.
const dir = "foldtest.memory"

// Open is fold.Open on an empty bucket of its own. It fails the test on an error, and closes the DB when the test ends.
// The bucket allows TTLs or has a max age if fold.CreateBucket says so.
// With a max age, each table needs the same choice as in NATS; see fold.ErrNoChoice.
func Open[T any](t testing.TB, schema runtime.Schema[T], opts ...fold.Option) *fold.DB[T] {
	t.Helper()
	return open(t.Context(), t, schema, opts)
}

func open[T any](ctx context.Context, t testing.TB, schema runtime.Schema[T], opts []fold.Option) *fold.DB[T] {
	t.Helper()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	noRetry := func(c *fold.Config) { c.Events.FlushFailed = func(err error, _ int) { fail(err) } } // of the first load
	db, err := fold.Open(ctx, nil, dir, schema, append([]fold.Option{inMemory(t), Shared(), noRetry}, opts...)...)
	if err != nil {
		t.Fatal(errors.Join(err, context.Cause(ctx)))
	}
	closeAtEnd(t, db.Node)
	return db
}

// Shared returns an option with which several calls of Open follow the same buckets, as nodes of one fleet do.
func Shared() fold.Option {
	var mu sync.Mutex
	logs := map[string]*kvtest.Log{}
	open := func(name string, cfg fold.BucketConfig, _ bool) (kv.Bucket, error) {
		mu.Lock()
		defer mu.Unlock()
		if logs[name] == nil {
			logs[name] = kvtest.NewLog(kvtest.Options{Bucket: name, History: cfg.History, Limits: kvtest.Limits{
				MaxAge: cfg.MaxAge, MarkerTTL: cfg.MarkerTTL, AllowTTL: cfg.MessageTTL == natskv.Required || cfg.MessageTTL == natskv.WhereSupported || cfg.MarkerTTL > 0, Sealed: cfg.Sealed,
			}})
		}
		return logs[name], cfg.Validate()
	}
	return func(c *fold.Config) { c.Buckets = open }
}

// Disk returns an option with which a later call of Open finds the store of an earlier one, as after a restart. It also
// keeps the store of fold.OpenProjection in memory.
func Disk() fold.Option {
	fs := vfs.NewMem()
	return func(c *fold.Config) {
		c.Store.FS, c.Store.MinFreeBytes, c.Store.BallastBytes = fs, -1, -1
		c.HTTP.NoSocket = true
	}
}

// inMemory keeps the store in memory, and logs warnings to the test.
func inMemory(t testing.TB) fold.Option {
	return func(c *fold.Config) {
		Disk()(c)
		c.ShutdownTimeout = time.Second // for a test that ends with a failing hook
		c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
}

func closeAtEnd(t testing.TB, n *fold.Node) {
	t.Cleanup(func() { closeNode(t, n) })
}

func closeNode(t testing.TB, n *fold.Node) {
	t.Helper()
	if err := n.Close(); err != nil && !errors.As(err, new(*runtime.ShutdownError)) {
		t.Error(err)
	}
}
