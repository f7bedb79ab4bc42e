package following

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// These tests run folds against a real nats-server, embedded.

func TestEndToEnd(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		srv, dir := natstest.New(t), t.TempDir()
		bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
		w := ft.NewRouteWriter(bucket)
		ctx := testkit.Context(t)
		for i := range 200 {
			if _, err := w.Put(ctx, rig.Route("t", fmt.Sprint(i), "1")); err != nil {
				t.Fatal(err)
			}
		}
		tb := rig.Start(t, bucket, rig.OpenStore(t, b, dir), rig.StartOptions{Routes: []runtime.TableOption{runtime.Resident()}})
		tb.Hydrated(t)
		rev, err := w.Create(ctx, rig.Route("t", "new.example", "2"))
		if err != nil {
			t.Fatal(err)
		}
		rig.WaitApplied(t, tb, rev)
		rig.WantRoute(t, tb, "t", "new.example", "2")
		if rev, err = w.Update(ctx, rig.Route("t", "new.example", "3"), rev); err != nil {
			t.Fatal(err)
		}
		rig.WaitApplied(t, tb, rev)
		if v, ok := tb.Routes.Peek(rig.RouteKey("t", "new.example")); !ok || v.NodeId != "3" {
			t.Fatalf("peek %v %v", v, ok)
		}
		rev, err = w.Mutate(ctx, rig.RouteKey("t", "new.example"), func(r *foldtestv1.Route, ok bool) (*foldtestv1.Route, error) {
			r.Port++
			return r, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		rig.WaitApplied(t, tb, rev)
		if row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "new.example")); !ok || row.Value.Port != 1 || row.Rev != rev {
			t.Fatalf("row %+v %v", row, ok)
		}
		var ce *runtime.ConflictError
		if _, err := w.Update(ctx, rig.Route("t", "new.example", "x"), runtime.NewRev(rig.RouteKey("t", "new.example"), 1)); !errors.As(err, &ce) || ce.Current.Seq() != rev.Seq() {
			t.Fatalf("update at an old revision: %v", err)
		}
		if err := w.Delete(ctx, rig.RouteKey("t", "new.example"), runtime.At(rev)); err != nil {
			t.Fatal(err)
		}
		tb.Close(t)

		for i := range 30 {
			if rev, err = w.Put(ctx, rig.Route("t", fmt.Sprint(i), "9")); err != nil {
				t.Fatal(err)
			}
		}
		tb = rig.Start(t, bucket, rig.OpenStore(t, b, dir), rig.StartOptions{})
		rig.WaitApplied(t, tb, rev)
		if st := tb.Fold.Status(); st.Updates > 31 {
			t.Fatalf("%d updates came after a restart 30 or 31 behind", st.Updates)
		}
		rig.WantRoute(t, tb, "t", "7", "9")
		rig.WantRoute(t, tb, "t", "new.example", "")
	})
}

func TestServerRestartMidWatch(t *testing.T) {
	t.Parallel()
	srv := natstest.New(t)
	bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
	w := ft.NewRouteWriter(bucket)
	tb := rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], t.TempDir()), rig.StartOptions{})
	tb.Hydrated(t)
	put := func(domain string) (rev runtime.Rev[ft.RouteKey]) {
		t.Helper()
		testkit.Retry(t, func() (err error) {
			rev, err = w.Put(testkit.Context(t), rig.Route("t", domain, "1"))
			return err
		})
		return rev
	}
	rig.WaitApplied(t, tb, put("before"))
	if err := srv.Restart(); err != nil {
		t.Fatal(err)
	}
	rig.WaitApplied(t, tb, put("after"))
	rig.WantRoute(t, tb, "t", "before", "1")
	rig.WantRoute(t, tb, "t", "after", "1")
	if err := srv.DropClients(); err != nil {
		t.Fatal(err)
	}
	rig.WaitApplied(t, tb, put("again"))
	rig.WantRoute(t, tb, "t", "again", "1")
}

// TestStartWithoutAServer: a node starts from disk while NATS is down, reports that, and catches up by itself later.
func TestStartWithoutAServer(t *testing.T) {
	t.Parallel()
	srv, dir := natstest.New(t), t.TempDir()
	addr := srv.Addr()
	bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
	rev, err := ft.NewRouteWriter(bucket).Put(testkit.Context(t), rig.Route("t", "d", "1"))
	if err != nil {
		t.Fatal(err)
	}
	tb := rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{})
	rig.WaitApplied(t, tb, rev)
	tb.Close(t)
	srv.Stop()

	js := rig.Connect(t, "nats://"+addr, natskv.ConnectOptions{Background: true})
	lazy, err := natskv.Lazy(js, "test", natskv.BucketConfig{})
	if err != nil {
		t.Fatal(err)
	}
	lost := make(chan error, 64)
	tb = rig.Start(t, lazy, rig.OpenStore(t, rig.Backends[1], dir), rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{WatchLost: func(err error) { lost <- err }}}})
	rig.WantRoute(t, tb, "t", "d", "1")
	select {
	case err := <-lost:
		if !errors.Is(err, natskv.ErrNotConnected) {
			t.Fatalf("reported %v", err)
		}
	case <-testkit.Context(t).Done():
		t.Fatal("the outage was not reported")
	}
	if _, port, err := net.SplitHostPort(addr); err != nil || port == strconv.Itoa(0) {
		t.Fatal(addr, err)
	}
	if err := srv.Restart(); err != nil {
		t.Fatal(err)
	}
	w := ft.NewRouteWriter(lazy)
	testkit.Retry(t, func() error {
		rev, err = w.Put(testkit.Context(t), rig.Route("t", "d", "2"))
		return err
	})
	rig.WaitApplied(t, tb, rev)
	rig.WantRoute(t, tb, "t", "d", "2")
}

// TestBurstOverFewKeys: a small bucket whose keys are all rewritten faster than they are read moves its head past the
// watch, by supersession. That is no loss, and no expiry.
func TestBurstOverFewKeys(t *testing.T) {
	for _, keys := range []int{1, 20} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			srv := natstest.New(t)
			js := rig.Connect(t, srv.URL(), natskv.ConnectOptions{})
			bucket := rig.OpenBucket(t, js, natskv.BucketConfig{})
			tb := rig.Start(t, bucket, rig.OpenStore(t, rig.Backends[1], t.TempDir()), rig.StartOptions{})
			tb.Hydrated(t)
			const n = 10_000
			for i := range n {
				r := rig.Route("t", fmt.Sprint(i%keys), fmt.Sprint(i))
				b, err := proto.Marshal(r)
				if err != nil {
					t.Fatal(err)
				}
				if err := js.Conn().Publish("$KV.test."+rig.RouteKey(r.Tenant, r.Domain).String(), b); err != nil {
					t.Fatal(err)
				}
			}
			rig.WaitApplied(t, tb, runtime.Seq(n))
			for i := n - keys; i < n; i++ {
				rig.WantRoute(t, tb, "t", fmt.Sprint(i%keys), fmt.Sprint(i))
			}
		})
	}
}
