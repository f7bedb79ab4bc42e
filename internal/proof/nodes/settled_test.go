package nodes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

// simulated is a simulated bucket with a history of 1, whose watches get one update a second.
type simulated struct {
	*kvtest.Log
	afterWrite func(key string) // runs before the watch can receive the write
}

func newSimulated() *simulated {
	s := &simulated{Log: kvtest.NewLog(kvtest.Options{Bucket: "test"})}
	s.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 1 << 20, Limit: 1, Delay: time.Second})
	return s
}

func (s *simulated) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	v, err := s.Log.Put(ctx, key, value, o)
	if s.afterWrite != nil {
		s.afterWrite(key)
	}
	return v, err
}

// fill writes rows that no test reads.
func (s *simulated) fill(n int) {
	for range n {
		s.Set(fmt.Sprint("filler.", s.Bounds().Last), "x")
	}
}

// rewrite writes a key's value again, after three other rows.
func (s *simulated) rewrite(key string) {
	e, _ := s.Get(context.Background(), key)
	s.fill(3)
	s.Set(key, string(e.Value))
}

func (s *simulated) open(t *testing.T, dir string, opts ...fold.Option) *nodetest.DB {
	t.Helper()
	on := func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return s, nil }
		c.HTTP.NoSocket = true
	}
	db, err := fold.Open(testkit.Context(t), nil, dir, naturalv1fold.Test, append([]fold.Option{on, nodetest.Log(t)}, opts...)...)
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	return db
}

// putShop writes the row as another node does, and returns its revision.
func (s *simulated) putShop(t *testing.T) runtime.Seq {
	t.Helper()
	rev, err := naturalv1fold.NewSiteWriter(s).Put(t.Context(), nodetest.Shop)
	testkit.Must(t, err)
	return runtime.Seq(rev.Seq())
}

// The row is written twice before the node receives it. So the cursor passes the first write seconds before the row arrives.
func TestEveryAnswerWaitsForASkippedWrite(t *testing.T) {
	for name, call := range map[string]func(*testing.T, *simulated, *nodetest.DB) error{
		"Put": func(t *testing.T, _ *simulated, db *nodetest.DB) error {
			_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
			return err
		},
		"WaitApplied": func(t *testing.T, s *simulated, db *nodetest.DB) error {
			return db.WaitApplied(testkit.Context(t), s.putShop(t))
		},
		"Sync": func(t *testing.T, s *simulated, db *nodetest.DB) error {
			s.afterWrite = nil
			s.putShop(t)
			time.AfterFunc(time.Millisecond, func() { s.rewrite(nodetest.ShopKey.String()) }) // once Sync has the head
			return db.Sync(testkit.Context(t))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := newSimulated()
				db := s.open(t, dir, fold.Resident(naturalv1fold.SiteDesc))
				s.afterWrite = s.rewrite
				testkit.Must(t, call(t, s, db))
				if _, ok := db.Tables.Site.Peek(nodetest.ShopKey); !ok {
					t.Errorf("the row is absent at cursor %v", db.Cursor())
				}
			})
		})
	}
}

func TestAFirstLoadWaitsForASkippedWrite(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulated()
		s.fill(2)
		s.putShop(t)
		time.AfterFunc(time.Second/2, func() { s.rewrite(nodetest.ShopKey.String()) })
		nodetest.WantShop(t, s.open(t, dir), true)
	})
}

// A node that stops between a skipped write and its newer value must not forget that.
func TestTheSettledRevisionSurvivesARestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulated()
		s.fill(1)
		db := s.open(t, dir)
		s.afterWrite = s.rewrite
		skipped := s.putShop(t)
		testkit.Eventually(t, "the cursor passes the write", func() bool { return db.Cursor().Revision() > skipped.Seq() })
		testkit.Must(t, db.Close())

		s.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: 30 * time.Second})
		db = s.open(t, dir)
		testkit.Must(t, db.WaitApplied(testkit.Context(t), runtime.Seq(1)))
		nodetest.WantShop(t, db, false)
		testkit.Must(t, db.WaitApplied(testkit.Context(t), skipped))
		nodetest.WantShop(t, db, true)
	})
}

func TestAWriteThatIsNeverReadSaysSo(t *testing.T) {
	for name, c := range map[string]struct {
		then func(s *simulated, key string)
		want func(error) bool
	}{
		"a rejected value replaces it": {
			func(s *simulated, key string) { s.Set(key, "\xff") },
			func(err error) bool { return errors.As(err, new(*fold.Rejection)) },
		},
		"it is purged": {
			func(s *simulated, _ string) { s.RemoveMessage(s.Bounds().Last); s.fill(1) },
			func(err error) bool { return !errors.Is(err, context.DeadlineExceeded) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := newSimulated()
				s.putShop(t)
				db := s.open(t, dir)
				s.afterWrite = func(key string) { c.then(s, key) }
				_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
				if !errors.As(err, new(*fold.WrittenError)) || !c.want(err) {
					t.Errorf("Put returns %v, and reads get the older row", err)
				}
			})
		})
	}
}

func TestAHookCannotWaitForItsFold(t *testing.T) {
	for name, call := range map[string]func(context.Context, *nodetest.DB, runtime.Revision) error{
		"Sync": func(ctx context.Context, db *nodetest.DB, _ runtime.Revision) error { return db.Sync(ctx) },
		"WaitApplied": func(ctx context.Context, db *nodetest.DB, rev runtime.Revision) error {
			return db.WaitApplied(ctx, rev)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var db *nodetest.DB
				other := foldtest.Open(t, naturalv1fold.Test)
				inHook, besideHook := make(chan error, 2), make(chan error, 1)
				db = foldtest.Open(t, naturalv1fold.Test, onSites(func(ctx context.Context, events []naturalv1fold.SiteEvent) error {
					e := events[0]
					if e.Op != fold.OpPut {
						go func() { besideHook <- call(ctx, db, e.Rev) }()
						return nil
					}
					inHook <- call(ctx, db, e.Rev)
					inHook <- call(ctx, other, runtime.Seq(0))
					return nil
				}))
				_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
				testkit.Must(t, err)
				if err := testkit.Receive(t, "the hook's call returns", inHook); !errors.Is(err, runtime.ErrInHook) || fold.Hint(err) == "" {
					t.Errorf("in the hook: %v", err)
				}
				if err := testkit.Receive(t, "the hook's call returns", inHook); err != nil {
					t.Errorf("for another fold: %v", err)
				}
				testkit.Must(t, db.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
				if err := testkit.Receive(t, "the goroutine's call returns", besideHook); err != nil {
					t.Errorf("in a goroutine that the hook does not wait for: %v", err)
				}
			})
		})
	}
}

func TestWaitsFailAtOnceOnAStoppedFold(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulated()
		s.fill(2)
		db := s.open(t, dir)
		s.Recreate()
		s.LoseWatches()
		s.fill(1)
		time.Sleep(10 * time.Second)
		began := time.Now()
		for _, err := range []error{db.Sync(testkit.Context(t)), db.WaitApplied(testkit.Context(t), runtime.Seq(1))} {
			if !errors.Is(err, runtime.ErrStopped) || !errors.Is(err, kv.ErrLogReplaced) || fold.Hint(err) == "" {
				t.Errorf("got %v, with the hint %q", err, fold.Hint(err))
			}
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("the calls took %v of virtual time", took)
		}
	})
}

func TestReadinessAfterARestart(t *testing.T) {
	const backlog = 40 // which takes as many seconds
	for name, c := range map[string]struct {
		fault    kvtest.Fault
		caughtUp bool
	}{
		"NATS is up":           {kvtest.Fault{At: kvtest.PointOpen, Delay: 2 * time.Second}, true},
		"one attempt fails":    {kvtest.Fault{At: kvtest.PointOpen, Fail: true}, true},
		"NATS is down":         {kvtest.Fault{At: kvtest.PointOpen, Fail: true, Times: 10}, false},
		"NATS hangs":           {kvtest.Fault{At: kvtest.PointOpen, Delay: 20 * time.Second}, false},
		"one value takes long": {kvtest.Fault{At: kvtest.PointDelivery, Skip: 1, Delay: 15 * time.Second}, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := newSimulated()
				s.fill(1)
				testkit.Must(t, s.open(t, dir).Close())
				s.fill(backlog)
				s.putShop(t)
				s.Inject(c.fault)
				db, began := s.open(t, dir), time.Now()
				ready := func() bool { code, _ := nodetest.Get(db.Node, "/readyz"); return code == 200 }
				testkit.EventuallyWithin(t, time.Minute, "the node is ready", ready)
				nodetest.WantShop(t, db, c.caughtUp)
				if took := time.Since(began); !c.caughtUp && took > 10*time.Second {
					t.Errorf("ready after %v of virtual time", took)
				}
				for !db.Status().Hydrated && time.Since(began) < 5*time.Minute {
					if !ready() {
						t.Fatal("the node is no longer ready")
					}
					time.Sleep(time.Second)
				}
				nodetest.WantShop(t, db, true)
			})
		})
	}
}

// The keys are overwritten faster than the node receives them, so it never settles. It must not stay out of service for that.
func TestANodeThatCannotKeepUpBecomesReady(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulated()
		s.fill(1)
		testkit.Must(t, s.open(t, dir).Close())
		overwrite := func(l *kvtest.Log) {
			for i := range 6 {
				l.Set(fmt.Sprint("busy.", i%3), "x")
			}
		}
		overwrite(s.Log)
		s.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1 << 20, Do: overwrite})
		db := s.open(t, dir)
		time.Sleep(time.Minute)
		if code, body := nodetest.Get(db.Node, "/readyz"); code != 200 || db.Status().Hydrated {
			t.Errorf("/readyz returns %d, %s; hydrated is %v", code, body, db.Status().Hydrated)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := db.WaitHydrated(ctx); err == nil || !strings.Contains(err.Error(), "settled at 1") {
			t.Errorf("WaitHydrated returns %v", err)
		}
	})
}

func TestTheStrictRuleWaitsForTheBacklogOfANewWatch(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulated()
		s.fill(1)
		db := s.open(t, dir)
		s.LoseWatches()
		s.fill(10)
		rev := s.putShop(t)
		time.Sleep(5 * time.Second)
		if e, _ := errors.AsType[*runtime.NotReadyError](db.Status().Ready()); e == nil || e.Reason != runtime.NotReadyCatchingUp {
			t.Errorf("at cursor %v, Ready returns %v", db.Cursor(), e)
		}
		testkit.Must(t, db.WaitApplied(testkit.Context(t), rev))
		testkit.Must(t, db.Status().Ready())
	})
}

// Three nodes write the same few rows as fast as they can. One follows only those, so it skips every other write.
func TestServersGiveTrueAnswersOnBusyKeys(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		server, ctx := natstest.NewProcess(t, v, ""), testkit.Context(t)
		var nodes []*nodetest.DB
		for _, scope := range []fold.Option{nil, nil, fold.Scope(naturalv1fold.SiteByTenant("busy").String())} {
			nc, err := fold.Connect(ctx, server.URL(), nodetest.LogErrors(t))
			testkit.Must(t, err)
			t.Cleanup(nc.Close)
			db, err := fold.Open(ctx, nc, t.TempDir(), naturalv1fold.Test, nodetest.Create, scope, nodetest.Log(t))
			testkit.Must(t, err)
			t.Cleanup(func() { testkit.Must(t, db.Close()) })
			nodes = append(nodes, db)
		}
		var stale atomic.Int64
		var wg sync.WaitGroup
		for w := range 4 * len(nodes) {
			wg.Go(func() {
				for i := range 200 {
					if err := writeAndRead(ctx, nodes[w%len(nodes)], nodes[(w+1)%len(nodes)], i, &stale); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
		if n := stale.Load(); n > 0 {
			t.Errorf("%d reads returned an older row than the answer before them had promised", n)
		}
	})
}

// writeAndRead writes a busy row and reads it on both nodes, each after the call that promises it.
func writeAndRead(ctx context.Context, writer, other *nodetest.DB, i int, stale *atomic.Int64) error {
	key := naturalv1fold.SiteKey{Tenant: "busy", Host: fmt.Sprintf("%d.example.com", i%2)}
	rev, err := writer.Tables.Site.Put(ctx, &naturalv1.Site{Tenant: key.Tenant, Host: key.Host})
	if err != nil {
		return err
	}
	read := func(db *nodetest.DB) error {
		row, _, err := db.Tables.Site.GetRow(ctx, key)
		if row.Rev.Seq() < rev.Seq() {
			stale.Add(1)
		}
		return err
	}
	if err := read(writer); err != nil {
		return err
	}
	switch i % 10 {
	case 0:
		err = other.Sync(ctx)
	case 1:
		var outside naturalv1fold.SiteRev
		if outside, err = writer.Tables.Site.Put(ctx, nodetest.Shop); err == nil {
			err = other.WaitApplied(ctx, outside)
		}
	default:
		err = other.WaitApplied(ctx, rev)
	}
	return errors.Join(err, read(other))
}
