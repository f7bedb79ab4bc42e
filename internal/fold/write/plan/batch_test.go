package plan_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// A writer without a fold has no other way to notice the new bucket, which gives the same revision to another value.
func TestBatchRefusesAPlanOfARecreatedBucket(t *testing.T) {
	log, w := inMemory()
	testkit.Value(w.Put(t.Context(), routes(0, 1, "old")[0]))
	batch := runtime.NewBatch(log)
	planned(t, w, routes(0, 1, "planned"), "+0 ~1 -0").ApplyIn(batch)

	log.Recreate()
	testkit.Value(w.Put(t.Context(), routes(0, 1, "new")[0]))
	wantError(t, batch.Commit(t.Context()), runtime.ErrLogReplaced)
	planned(t, w, routes(0, 1, "new"), nothing)
}

func TestBatchWithAPlanOnAServer(t *testing.T) {
	s := natstest.New(t)
	b, w := open(t, s.URL(), natskv.BucketConfig{})
	commit := func(to *natskv.Bucket, p *routePlan) error {
		batch := runtime.NewBatch(to)
		p.ApplyIn(batch)
		return batch.Commit(t.Context())
	}

	err := commit(b, planned(t, w, routes(0, 1001, "a"), "+1001 ~0 -0"))
	if !errors.As(err, new(*runtime.BatchSizeError)) {
		t.Errorf("a plan that exceeds a batch: got %v, want a *BatchSizeError", err)
	}

	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	testkit.Value(js.CreateStream(t.Context(), jetstream.StreamConfig{
		Name: "KV_site", Mirror: &jetstream.StreamSource{Name: "KV_edge"}, MaxMsgsPerSubject: 1, AllowDirect: true,
	}))
	mirror := testkit.Value(natskv.Bind(t.Context(), js, "site", natskv.BucketConfig{}))
	onMirror := routesv1fold.NewRouteWriter(mirror, runtime.WithLogicalBucket("edge"))
	err = commit(mirror, planned(t, onMirror, routes(0, 2, "a"), "+2 ~0 -0"))
	if !errors.As(err, new(*runtime.UnsupportedError)) {
		t.Errorf("on a mirror: got %v, want an *UnsupportedError", err)
	}

	// The last plan adds a row over a delete marker.
	wantError(t, commit(b, planned(t, w, routes(0, 2, "a"), "+2 ~0 -0")), nil)
	wantError(t, commit(b, planned(t, w, routes(1, 3, "b"), "+1 ~1 -1")), nil)
	wantError(t, commit(b, planned(t, w, routes(0, 3, "b"), "+1 ~0 -0")), nil)
	planned(t, w, routes(0, 3, "b"), nothing)
}

type adminDB = fold.DB[admin.AdminTables]

const appsOfAVersion = 4

// publish replaces the tenant's apps with those of a version, and increments its MaxApps as their serial. The apps of
// two versions have no key in common, so no condition on an app can detect a writer that came in between.
func publish(ctx context.Context, db *adminDB, version string) error {
	var want []*adminv1.App
	for i := range appsOfAVersion {
		name := fmt.Sprint(version, "-", i)
		want = append(want, &adminv1.App{Tenant: "acme", Name: name, Spec: &adminv1.Spec{Origin: version}})
	}

	tenant, _, err := db.Tables.Tenant.GetRow(ctx, admin.TenantKey{ID: "acme"})
	if err != nil {
		return err
	}
	plan, err := db.Tables.App.Plan(ctx, want, admin.AppByTenant("acme"))
	if err != nil {
		return err
	}
	batch := db.NewBatch()
	plan.ApplyIn(batch, fold.Force())
	tenant.Value.MaxApps++
	db.Tables.Tenant.UpdateIn(batch, tenant.Value, tenant.Rev)
	return batch.Commit(ctx)
}

func TestRacingPlansMixNoRowsAndLoseNoSerial(t *testing.T) {
	const versions = 10 // of each writer
	s, ctx := natstest.New(t), testkit.Context(t)
	node := func(opts ...fold.Option) *adminDB {
		opts = append(opts, fold.InMemory(), fold.CreateBucket(fold.BucketConfig{}), nodetest.Log(t))
		db := testkit.Value(fold.Open(ctx, nodetest.Connect(t, s), "", admin.Admin, opts...))
		t.Cleanup(func() { testkit.Must(t, db.Close()) })
		return db
	}

	// The reader checks its rows after each commit.
	origins := map[string]string{}
	reader := node(fold.Follow(func(_ context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, admin.AppDesc) {
			delete(origins, e.Key.Name)
			if e.New != nil {
				origins[e.Key.Name] = e.New.GetSpec().GetOrigin()
			}
		}
		distinct := map[string]bool{}
		for _, origin := range origins {
			distinct[origin] = true
		}
		if len(origins) > 0 && (len(origins) != appsOfAVersion || len(distinct) != 1) {
			t.Errorf("the reader has %v, want the %d apps of one version", origins, appsOfAVersion)
		}
		return nil
	}, admin.AppDesc))
	testkit.Value(reader.Tables.Tenant.Put(ctx, &adminv1.Tenant{Id: "acme"}))

	var writers errgroup.Group
	for name, db := range map[string]*adminDB{"a": node(), "b": node()} {
		writers.Go(func() error {
			for done := 0; done < versions; {
				if err := db.Sync(ctx); err != nil {
					return err
				}
				if err := publish(ctx, db, fmt.Sprint(name, done)); err == nil {
					done++
				} else if !errors.Is(err, fold.ErrConflict) {
					return err
				}
			}
			return nil
		})
	}
	testkit.Must(t, writers.Wait())

	testkit.Must(t, reader.Sync(ctx))
	tenant, _, err := reader.Tables.Tenant.Get(ctx, admin.TenantKey{ID: "acme"})
	if err != nil || tenant.GetMaxApps() != 2*versions {
		t.Errorf("got the serial %d (%v), want %d", tenant.GetMaxApps(), err, 2*versions)
	}
}
