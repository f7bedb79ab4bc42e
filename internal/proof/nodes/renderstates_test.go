package nodes

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// The sleeps and the times in this file are those of synctest bubbles.

// balancer is a bucket in which the route "shop" always has its backend.
type balancer struct {
	*testing.T
	log   *kvtest.Log
	disk  fold.Option
	calls renderCalls
}

func newBalancer(t *testing.T) *balancer {
	b := &balancer{T: t, log: kvtest.NewLog(kvtest.Options{Bucket: "edge"}), disk: foldtest.Disk()}
	b.putBackend("blue", "1")
	testkit.Value(lbv1fold.NewRouteWriter(b.log).Put(t.Context(), &lbv1.Route{Host: "shop", Backend: "blue"}))
	return b
}

func (b *balancer) putBackend(name, url string) {
	testkit.Value(lbv1fold.NewBackendWriter(b.log).Put(b.Context(), &lbv1.Backend{Name: name, Url: url}))
}

func (b *balancer) open() *fold.DB[lbv1fold.EdgeTables] {
	return foldtest.Open(b.T, lbv1fold.Edge, b.disk, nodetest.Log(b.T), func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return b.log, nil }
	})
}

// render records the URL of the route's backend at each call that finds another.
func (b *balancer) render(db *fold.DB[lbv1fold.EdgeTables]) {
	last := ""
	go db.Render(b.Context(), func(ctx context.Context, tables lbv1fold.EdgeTables) error {
		route, _, _ := tables.Route.Get(ctx, lbv1fold.RouteKey{Host: "shop"})
		backend, _, err := tables.Backend.Get(ctx, lbv1fold.BackendKey{Name: route.GetBackend()})
		if seen := route.GetBackend() + ":" + backend.GetUrl(); seen != last {
			last = seen
			b.calls.add(seen)
		}
		return err
	})
	synctest.Wait()
}

// moveRoute changes the route's backend. The new one is written again later, so a slow watch gets the route first.
func (b *balancer) moveRoute() {
	b.putBackend("green", "2")
	testkit.Value(lbv1fold.NewRouteWriter(b.log).Put(b.Context(), &lbv1.Route{Host: "shop", Backend: "green"}))
	b.log.Remove("backend.blue")
	for i := range 60 {
		b.putBackend(fmt.Sprint("other", i), "")
	}
	b.putBackend("green", "3")
}

// slowDown makes each update take a second.
func (b *balancer) slowDown() {
	b.log.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 1 << 20, Delay: time.Second, Limit: 1})
	b.putBackend("first", "") // ends the call of Next that has begun
	synctest.Wait()
}

func TestRenderWaitsForTheEndOfACatchUp(t *testing.T) {
	for name, miss := range map[string]func(*balancer, *fold.DB[lbv1fold.EdgeTables]){
		"a slow link": func(b *balancer, _ *fold.DB[lbv1fold.EdgeTables]) { b.moveRoute() },
		"a repair": func(b *balancer, db *fold.DB[lbv1fold.EdgeTables]) {
			testkit.Must(b.T, db.Close())
			b.moveRoute()
			b.putBackend("first", "")
			b.log.PurgeMarkers()
			db = b.open()
			b.render(db)
			if db.Status().Repair == nil {
				b.Error("the node has made no repair")
			}
		},
		"a repair of a running node": func(b *balancer, db *fold.DB[lbv1fold.EdgeTables]) {
			b.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 1 << 20, Fail: true})
			b.log.LoseWatches()
			time.Sleep(time.Hour) // after a short outage, the watch would resume
			b.moveRoute()
			b.putBackend("first", "")
			b.log.PurgeMarkers()
			b.log.ClearFaults()
			b.slowDown()
			time.Sleep(5 * time.Minute)
			if db.Status().Repair == nil {
				b.Error("the node has made no repair")
			}
		},
		"a restart": func(b *balancer, db *fold.DB[lbv1fold.EdgeTables]) {
			testkit.Must(b.T, db.Close())
			b.moveRoute()
			db = b.open()
			time.Sleep(10 * time.Second)
			b.render(db)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBalancer(t)
				db := b.open()
				b.render(db)
				b.slowDown()
				miss(b, db)
				time.Sleep(5 * time.Minute)
				b.calls.want(t, "blue:1", "green:3")
			})
		})
	}
}

// lateSnapshots is a store that takes its next snapshot ten seconds late, if late is set.
type lateSnapshots struct {
	store.Store
	late atomic.Bool
}

func (s *lateSnapshots) Snapshot() (store.Snapshot, error) {
	if s.late.Swap(false) {
		time.Sleep(10 * time.Second)
	}
	return s.Store.Snapshot()
}

func TestRenderSkipsASnapshotThatACatchUpHasOvertaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t)
		s := &lateSnapshots{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}
		builder := runtime.NewBuilder(b.log, s, runtime.Options{Logger: rig.Quiet})
		routes := testkit.Value(lbv1fold.RegisterRoute(builder))
		backends := testkit.Value(lbv1fold.RegisterBackend(builder))
		f := testkit.Value(builder.Start(t.Context()))
		defer func() { testkit.Must(t, f.Close()) }()
		testkit.Must(t, f.WaitHydrated(t.Context()))
		b.slowDown()

		s.late.Store(true)
		go f.Render(t.Context(), func(ctx context.Context, snap *runtime.Snapshot) error {
			route, _, _ := routes.At(snap).Get(ctx, lbv1fold.RouteKey{Host: "shop"})
			backend, _, err := backends.At(snap).Get(ctx, lbv1fold.BackendKey{Name: route.GetBackend()})
			b.calls.add(route.GetBackend() + ":" + backend.GetUrl())
			return err
		})
		synctest.Wait()
		b.moveRoute()
		time.Sleep(5 * time.Minute)
		b.calls.want(t, "green:3")
	})
}

func TestRenderIsCalledForKeysThatAreWrittenAllTheTime(t *testing.T) {
	for name, test := range map[string]struct{ perDelivery, leastCalls int }{
		"the node keeps up":     {0, 1000},
		"it can never catch up": {1, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBalancer(t)
				b.render(b.open())
				b.log.Inject(kvtest.Fault{
					At: kvtest.PointNext, Times: 1 << 20, Delay: 15 * time.Millisecond, Limit: test.perDelivery,
				})
				for i := range 6000 {
					b.putBackend("blue", fmt.Sprint(i))
					b.putBackend("other", fmt.Sprint(i))
					time.Sleep(7 * time.Millisecond)
				}
				synctest.Wait()
				b.calls.mu.Lock()
				defer b.calls.mu.Unlock()
				if got := len(b.calls.seen); got < test.leastCalls {
					t.Errorf("%d calls in 42 s, want at least %d", got, test.leastCalls)
				}
			})
		})
	}
}

func TestRenderIsCalledAtARestartWithoutNATS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t)
		db := b.open()
		b.slowDown()
		b.putBackend("blue", "2")
		b.putBackend("blue", "3")
		time.Sleep(time.Minute)
		testkit.Must(t, db.Close())
		b.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 1 << 20, Fail: true})
		b.render(b.open())
		time.Sleep(time.Second) // it waits that long for NATS
		b.calls.want(t, "blue:3")
	})
}

func TestRenderGetsItsRevisionAndEachKindOfRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, ctx := foldtest.Open(t, lbv1fold.Edge), t.Context()
		var calls renderCalls
		var revision atomic.Uint64
		go db.Render(ctx, func(ctx context.Context, tables lbv1fold.EdgeTables) error {
			revision.Store(fold.RenderRevision(ctx))
			calls.add(counts(ctx, tables))
			return nil
		})
		want := []string{"0/0"}
		for _, options := range [][]fold.DeleteOption{nil, {fold.Purge()}} {
			calls.want(t, want...)
			rev := testkit.Value(db.Tables.Route.Put(ctx, &lbv1.Route{Host: "a"}))
			calls.want(t, append(want, "1/0")...)
			if revision.Load() != rev.Seq() {
				t.Errorf("the call has revision %d, want %d", revision.Load(), rev.Seq())
			}
			testkit.Value(db.Tables.Route.DeleteRev(ctx, lbv1fold.RouteKey{Host: "a"}, options...))
			want = slices.Concat(want, []string{"1/0", "0/0"})
		}
		calls.want(t, want...)
	})
}
