package healing

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are on virtual time.

const keptAge = 20 * time.Second

// keeper is a node that keeps the rows of a bucket with a max age.
type keeper struct {
	*fold.DB[admin.AdminTables]
	t      *testing.T
	ctx    context.Context
	server *natstest.Server
	config fold.BucketConfig
	dir    string
	cut    atomic.Bool
}

// withKeepers runs a test with two nodes that have missed nothing.
func withKeepers(t *testing.T, config fold.BucketConfig, test func(t *testing.T, a, b *keeper)) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, server := testkit.Within(t, time.Hour), natstest.New(t)
		a := &keeper{t: t, ctx: ctx, server: server, config: config, dir: t.TempDir()}
		b := &keeper{t: t, ctx: ctx, server: server, config: config, dir: t.TempDir()}
		a.start()
		b.start()
		test(t, a, b)
	})
}

func (k *keeper) start() {
	link := k.server.Tap(func(c net.Conn, p []byte) (int, error) {
		if k.cut.Load() {
			return 0, errors.Join(net.ErrClosed, c.Close())
		}
		return c.Write(p)
	}, nil)
	nc := testkit.Value(natstest.Connect(k.server.URL(), link, nats.MaxReconnects(-1)))
	k.t.Cleanup(nc.Close)

	db, err := fold.Open(k.ctx, nc, k.dir, admin.Admin, fold.CreateBucket(k.config),
		fold.Artifacts(), nodetest.Log(k.t), nodetest.NoBallast, onVirtualTime)
	testkit.Must(k.t, err)
	k.t.Cleanup(func() { testkit.Must(k.t, db.Close()) })
	k.DB = db
	time.Sleep(time.Second)
}

func appKey(name string) admin.AppKey { return admin.AppKey{Tenant: "acme", Name: name} }

func appOf(name, origin string) *adminv1.App {
	return &adminv1.App{Tenant: "acme", Name: name, Spec: &adminv1.Spec{Origin: origin}}
}

func extendOrigin(app *adminv1.App, _ bool) (*adminv1.App, error) {
	app.Spec = &adminv1.Spec{Origin: app.GetSpec().GetOrigin() + "+"}
	return app, nil
}

func (k *keeper) put(name string) admin.AppRev {
	return testkit.Value(k.Tables.App.Put(k.ctx, appOf(name, "old")))
}

// wantOrigin checks an app's origin, which is empty if there is no row.
func (k *keeper) wantOrigin(name, want string) {
	k.t.Helper()
	app, _, err := k.Tables.App.Get(k.ctx, appKey(name))
	if got := app.GetSpec().GetOrigin(); got != want || err != nil {
		k.t.Errorf("%s has the origin %q (%v), want %q", name, got, err, want)
	}
}

func TestWritesWaitForTheRowsOfARepair(t *testing.T) {
	withKeepers(t, fold.BucketConfig{MaxAge: keptAge}, func(t *testing.T, a, b *keeper) {
		a.put("first")
		time.Sleep(time.Second)
		b.cut.Store(true)
		time.Sleep(time.Minute)

		for _, name := range []string{"create", "batch", "mutate", "plan"} {
			a.put(name)
		}
		missed := a.put("delete")
		time.Sleep(2 * keptAge)

		var writers sync.WaitGroup
		try := func(name string, want error, write func() error) {
			writers.Go(func() {
				err := write()
				for err != nil && !errors.Is(err, kv.ErrConflict) && !errors.Is(err, want) && b.ctx.Err() == nil {
					time.Sleep(time.Millisecond) // the link is still cut
					err = write()
				}
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", name, err, want)
				}
			})
		}

		apps := b.Tables.App
		try("create", kv.ErrKeyExists, func() error { return errorOf(apps.Create(b.ctx, appOf("create", "new"))) })
		try("new key", nil, func() error { return errorOf(apps.Create(b.ctx, appOf("fresh", "new"))) })
		try("mutate", nil, func() error { return errorOf(apps.Mutate(b.ctx, appKey("mutate"), extendOrigin)) })
		try("delete", nil, func() error { return apps.Delete(b.ctx, appKey("delete"), fold.At(missed)) })
		try("batch", kv.ErrKeyExists, func() error {
			batch := b.NewBatch()
			apps.CreateIn(batch, appOf("other", "new"))
			apps.CreateIn(batch, appOf("batch", "new"))
			return batch.Commit(b.ctx)
		})
		try("plan", nil, func() error {
			plan, err := apps.Plan(b.ctx, []*adminv1.App{appOf("plan", "new")})
			if err == nil && plan.Changed != 1 {
				t.Errorf("the plan changes %d rows and adds %d, want it to change one", plan.Changed, plan.Added)
			}
			return err
		})
		b.cut.Store(false)
		writers.Wait()

		testkit.Must(t, a.Sync(a.ctx))
		a.wantOrigin("create", "old")
		a.wantOrigin("batch", "old")
		a.wantOrigin("mutate", "old+")
		a.wantOrigin("delete", "")
		a.wantOrigin("fresh", "new")
	})
}

func errorOf[T any](_ T, err error) error { return err }

// The nodes run in turns, so each misses evicted writes of the other.
func TestNoRepairUndoesTheNodesOwnDelete(t *testing.T) {
	t.Run("soon", func(t *testing.T) { runInTurns(t, 2*keptAge) })
	t.Run("after an export by the node with a doubt", func(t *testing.T) { runInTurns(t, 10*time.Minute) })
}

// runInTurns starts the second node some time after each write that it misses.
func runInTurns(t *testing.T, after time.Duration) {
	withKeepers(t, fold.BucketConfig{MaxAge: keptAge}, func(t *testing.T, a, b *keeper) {
		a.put("deleted")
		a.put("kept")
		testkit.Must(t, a.Close())
		testkit.Must(t, b.Tables.App.Delete(b.ctx, appKey("deleted")))
		testkit.Must(t, b.Close())
		time.Sleep(2 * keptAge)
		a.start()

		for _, missed := range []string{"first", "second"} {
			time.Sleep(time.Minute)
			a.put(missed)
			time.Sleep(after)
			b.start()
			time.Sleep(2 * time.Minute)

			b.wantOrigin("deleted", "")
			b.wantOrigin("kept", "old")
			b.wantOrigin(missed, "old")
			if got := b.Status().Unconfirmed; got != 0 {
				t.Errorf("%d rows are unconfirmed, want none, since one of the nodes has received each update", got)
			}
			testkit.Must(t, b.Close())
		}
	})
}

func TestArtifactCarriesTheTTLOfARow(t *testing.T) {
	withKeepers(t, fold.BucketConfig{MaxAge: keptAge, MarkerTTL: time.Second}, func(t *testing.T, a, b *keeper) {
		a.put("first")
		time.Sleep(time.Second)
		testkit.Must(t, b.Close())
		a.put("kept")
		testkit.Value(a.With(fold.WithTTL(time.Second)).App.Put(a.ctx, appOf("token", "old")))
		time.Sleep(2 * keptAge)

		b.start()
		time.Sleep(time.Minute)
		b.wantOrigin("token", "")
		b.wantOrigin("kept", "old")
	})
}
