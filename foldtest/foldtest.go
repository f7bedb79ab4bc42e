// Package foldtest opens generated tables in memory, for unit tests. It needs no server and no disk, and works inside a
// testing/synctest bubble.
//
//	db := foldtest.Open(t, routesv1fold.Edge)
//	_, err := db.Tables.Route.Put(t.Context(), row) // hooks have run when it returns
//	route, ok, err := db.Tables.Route.Get(t.Context(), key)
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
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// dir is the store's directory in its own file system.
const dir = "foldtest.memory"

// Open is fold.Open on an empty bucket of its own. It fails the test on an error, and closes the DB when the test ends.
// The bucket allows TTLs if fold.CreateBucket says so.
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
