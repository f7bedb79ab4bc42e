package owners

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The rows are back long before the session's next heartbeat.
func TestOwnedRowsNeedNoPermit(t *testing.T) {
	eachLogChange(t, func(t *testing.T, change func(*kvtest.Log)) {
		l := newLog("tunnels")
		router := startNode(t, l)
		startNode(t, l).own("a", 10, 10*time.Minute)
		router.wantRows(time.Second, 10)
		change(l)
		later := startNode(t, l)
		later.own("b", 1, ttl)
		router.wantRows(30*time.Second, 11)
		later.wantRows(0, 11)
	})
}

func TestOneLastingRowNeedsAPermit(t *testing.T) {
	withOwner := func(owner string) func(context.Context, *kvtest.Log) {
		return func(ctx context.Context, l *kvtest.Log) {
			row := tunnel("b", 0)
			row.Session = owner
			testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(ctx, row))
		}
	}
	for name, write := range map[string]func(context.Context, *kvtest.Log){
		"no owner":      withOwner(""),
		"not a session": withOwner("ops"),
		"no table":      func(_ context.Context, l *kvtest.Log) { l.Set("other.a", "1") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLog("tunnels")
				n := startNode(t, l)
				n.own("z", 1, ttl)
				write(t.Context(), l)
				synctest.Wait()
				rows := n.rows()
				recreate(t, l, n)
				n.wantRows(0, rows)
			})
		})
	}
}

// lostBucket is a fold of a table that drops expired rows, whose bucket is deleted.
type lostBucket struct {
	maxAge, ttl                   time.Duration
	restart, empty, bind, keeping bool
	died                          bool // soon after its start
	creates, follows              bool
}

func TestExpiringRowsAfterTheBucketIsLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]lostBucket{
		"maximum age":            {maxAge: time.Hour, creates: true, follows: true},
		"maximum age, restarted": {maxAge: time.Hour, restart: true, creates: true, follows: true},
		"TTL, restarted":         {ttl: time.Hour, restart: true, creates: true, follows: true},
		"TTL, after a crash":     {ttl: time.Hour, restart: true, died: true, creates: true, follows: true},
		"never written":          {empty: true, creates: true, follows: true},
		"may not create":         {ttl: time.Hour, restart: true, bind: true, follows: true},
		"a row without an end":   {restart: true},
		"a table that keeps":     {maxAge: time.Hour, restart: true, keeping: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.run(t)
		})
	}
}

func (c lostBucket) start(t *testing.T, js jetstream.JetStream, path string, lost func(error)) (*runtime.Fold, foldtestv1fold.SessionTable) {
	lazy := natskv.Lazy
	if c.bind {
		lazy = natskv.LazyBind
	}
	bucket := testkit.Value(lazy(js, "test", natskv.BucketConfig{MaxAge: c.maxAge, MessageTTL: natskv.Required}))
	o := runtime.Options{KeepRetrying: true, Events: runtime.Events{WatchLost: lost}, Logger: testkit.Logger(t, "the node")}
	b := runtime.NewBuilder(bucket, testkit.Value(logstore.Open(path, logstore.Options{})), o)
	table := testkit.Value(foldtestv1fold.RegisterSession(b))
	if c.keeping {
		testkit.Value(foldtestv1fold.RegisterDropped(b))
	}
	f := testkit.Value(b.Start(t.Context()))
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	return f, table
}

func (c lostBucket) run(t *testing.T) {
	ctx, url, path := testkit.Context(t), natstest.New(t).URL(), filepath.Join(t.TempDir(), "fold")
	nc := testkit.Value(natstest.Connect(url))
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	put := func(id int64) {
		b := openBucket(t, url, "test", natskv.BucketConfig{MaxAge: c.maxAge, MessageTTL: natskv.Required})
		testkit.Value(foldtestv1fold.NewSessionWriter(b, runtime.WithTTL(c.ttl)).Put(ctx, &foldtestv1.Session{Region: "eu", Id: id, User: "u"}))
	}
	if !c.empty {
		put(1)
	}
	f, table := c.start(t, js, path, nil)
	has := func(id int64) bool {
		return testkit.Value(table.Has(ctx, foldtestv1fold.SessionKey{Region: "eu", ID: id}))
	}
	testkit.Must(t, f.WaitHydrated(ctx))
	if c.restart {
		testkit.Must(t, f.Close())
	}
	if c.died {
		testkit.Must(t, os.WriteFile(path+".starting", []byte("died 3, in start 0, closed 0\n"), 0o600))
	}
	testkit.Must(t, js.DeleteStream(ctx, "KV_test"))
	missed, miss := context.WithCancelCause(ctx)
	defer miss(nil)
	if c.restart {
		f, table = c.start(t, js, path, miss)
	}
	exists := func() bool {
		_, err := js.Stream(ctx, "KV_test")
		return err == nil
	}
	if c.creates {
		testkit.Eventually(t, "the bucket is created", exists)
	} else {
		<-missed.Done()
		if err := context.Cause(missed); !errors.Is(err, kv.ErrBucketNotFound) || exists() {
			t.Fatalf("the watch failed with %v; the bucket exists: %v", err, exists())
		}
	}
	put(2)
	testkit.Eventually(t, "the fold follows or stops", func() bool { return has(2) || f.Err() != nil })
	if has(2) != c.follows || has(1) == c.follows {
		t.Errorf("it has the old row: %v, and the new one: %v; error: %v", has(1), has(2), f.Err())
	}
}
