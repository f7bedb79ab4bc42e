package foldtest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	life "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	manual "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// wantDeleted returns a check of the results of DeleteAll.
func wantDeleted(t *testing.T, want int) func(int, error) {
	return func(got int, err error) {
		t.Helper()
		if got != want || err != nil {
			t.Fatalf("DeleteAll returned %d, %v; want %d rows", got, err, want)
		}
	}
}

func putApps(t *testing.T, db *fold.DB[admin.AdminTables], tenant string, n int) {
	for i := range n {
		key := admin.AppKey{Tenant: tenant, Name: fmt.Sprint(i)}
		testkit.Value(db.Tables.App.Put(t.Context(), healthyApp(key, "o")))
	}
}

func wantApps(t *testing.T, db *fold.DB[admin.AdminTables], want uint64) {
	t.Helper()
	if got, err := db.Tables.App.Count(t.Context(), admin.AppAll()); got != want || err != nil {
		t.Errorf("the node has %d apps (%v), want %d", got, err, want)
	}
}

func TestDeleteAllCoversRejectedRowsAndSparesNeighbours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, admin.Admin)
		putApps(t, db, "acme", 3)
		putApps(t, db, "acme2", 1)
		for _, key := range []string{"app.acme.0", "app.acme.bad", "app.acme.no/escape", "app.acme.other.table"} {
			foldtest.PutRaw(t, db, key, []byte("\xff"))
		}

		wantDeleted(t, 5)(db.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme")))
		wantApps(t, db, 1)
		for rejection := range db.Tables.App.Rejected(ctx) {
			t.Errorf("the node still rejects a row: %v", rejection)
		}
		wantDeleted(t, 0)(db.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme"), fold.Purge()))
		wantDeleted(t, 1)(db.Tables.App.DeleteAll(ctx, admin.AppAll(), fold.Purge()))
		wantApps(t, db, 0)
	})
}

func TestDeleteAllOnKeyedAndUnorderedTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, manual.Manual)
		testkit.Value(db.Tables.Quota.PutAt(ctx, manual.QuotaKey{Tenant: "a"}, &manualv1.Quota{Limit: 1}))
		for _, region := range []string{"eu", "us"} {
			testkit.Value(db.Tables.Listener.Put(ctx, &manualv1.Listener{Region: region, Port: 80}))
		}
		wantDeleted(t, 1)(db.Tables.Quota.DeleteAll(ctx, manual.QuotaAll(), fold.Purge()))
		wantDeleted(t, 1)(db.Tables.Listener.DeleteAll(ctx, manual.ListenerByRegion("eu"), fold.Purge()))
	})
}

func TestDeleteAllRefusesMistakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, shared := t.Context(), foldtest.Shared()
		db := foldtest.Open(t, admin.Admin, shared)
		scoped := foldtest.Open(t, admin.Admin, shared, fold.Scope("app.acme."))
		rev := testkit.Value(db.Tables.App.Put(ctx, healthyApp(shopApp, "o")))
		tunnels := foldtest.Open(t, tunnelsv1fold.Tunnels)
		session := testkit.Value(tunnels.StartSession(10*time.Second, nil))

		for want, err := range map[string]error{
			"prefix is zero":   errorOf(db.Tables.App.DeleteAll(ctx, admin.AppPrefix{})),
			"for one row":      errorOf(db.Tables.App.DeleteAll(ctx, admin.AppAll(), fold.At(rev))),
			"beyond this node": errorOf(scoped.Tables.App.DeleteAll(ctx, admin.AppAll())),
			"every owner":      errorOf(tunnels.With(session).Tunnel.DeleteAll(ctx, tunnelsv1fold.TunnelAll())),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		wantDeleted(t, 1)(scoped.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme")))
	})
}

func TestDeleteAllCoversKeptRows(t *testing.T) {
	for _, purge := range []fold.DeleteOption{nil, fold.Purge()} {
		withKeptWorlds(t, func(t *testing.T, w *keptWorld) {
			putApps(t, w.DB, "acme", 1)
			_, err := admin.NewAppWriter(w.log).DeleteAll(t.Context(), admin.AppByTenant("acme"), purge)
			wantType[*runtime.UnsupportedError](t, err)
			wantApps(t, w.DB, 3)

			wantDeleted(t, 3)(w.Tables.App.DeleteAll(t.Context(), admin.AppByTenant("acme"), purge))
			wantApps(t, w.DB, 0)
		})
	}
}

func TestDeleteAllCoversRowsThatOutliveTheirTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{AllowTTL: true}})
		db := foldtest.Open(t, ft.Test, onBucket(log))
		testkit.Value(db.Tables.Route.Put(ctx, &foldtestv1.Route{Tenant: "acme", Domain: "a"}))
		meta := &foldtestv1.RouteMeta{Tenant: "acme", Domain: "a"}
		testkit.Value(db.With(fold.WithTTL(time.Second)).RouteMeta.Put(ctx, meta))
		passMaxAge(log)

		wantDeleted(t, 1)(db.Tables.RouteMeta.DeleteAll(ctx, ft.RouteMetaByTenant("acme"), fold.Purge()))
		metas := testkit.Value(db.Tables.RouteMeta.Count(ctx, ft.RouteMetaAll()))
		if routes := testkit.Value(db.Tables.Route.Count(ctx, ft.RouteAll())); metas != 0 || routes != 1 {
			t.Errorf("the node has %d rows of RouteMeta and %d of Route, want 0 and 1", metas, routes)
		}
	})
}

func TestDeleteAllObeysTheGateAndTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "admin"})
		db := foldtest.Open(t, admin.Admin, onBucket(log))
		putApps(t, db, "acme", 2)
		putApps(t, db, "other", 1)
		testkit.Value(db.Fence(ctx, "mine"))
		for _, tenant := range []string{"acme", "nobody"} {
			_, err := db.Tables.App.DeleteAll(ctx, admin.AppByTenant(tenant), fold.Purge())
			wantMatch(t, err, fold.ErrFencedOut)
		}
		holder := db.With(fold.WithFencingToken("mine"))
		wantDeleted(t, 2)(holder.App.DeleteAll(ctx, admin.AppByTenant("acme"), fold.Purge()))

		onDisk := openItems(t, kvtest.NewLog(kvtest.Options{Bucket: "edge"}), t.TempDir())
		onDisk.put("acme", "a", "value")
		onDisk.log.Recreate()
		_, err := onDisk.Tables.Item.DeleteAll(ctx, life.ItemByGroup("acme"))
		wantMatch(t, err, kv.ErrLogReplaced)
	})
}

func TestDeleteAllDeletesARowThatChangesMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "admin"})
		db := foldtest.Open(t, admin.Admin, onBucket(log))
		const rows = 100 // enough for conditional deletes
		putApps(t, db, "acme", rows)
		testkit.Must(t, db.Tables.App.Delete(t.Context(), admin.AppKey{Tenant: "acme", Name: "0"}))
		log.Inject(kvtest.Fault{At: kvtest.PointWrite, Do: func(l *kvtest.Log) { l.Set("app.acme.1", "\xff") }})
		wantDeleted(t, rows-1)(db.Tables.App.DeleteAll(t.Context(), admin.AppByTenant("acme"), fold.Purge()))
		for _, u := range log.Retained() {
			if u.Op != kv.OpPurge && !kv.Reserved(u.Key) {
				t.Errorf("the bucket has a %v of %s, want only purges", u.Op, u.Key)
			}
		}
	})
}

func TestDeleteAllCanBeRepeatedAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "admin"})
		db := foldtest.Open(t, admin.Admin, onBucket(log))
		const rows = 200 // more than the first part has
		putApps(t, db, "acme", rows)

		log.Inject(kvtest.Fault{At: kvtest.PointWrite, Skip: 1, Times: 1000, Fail: true})
		first, err := db.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme"), fold.Purge())
		isOnlyUnknown := errors.Is(err, fold.ErrOutcomeUnknown) && !errors.Is(err, fold.ErrNotWritten)
		if first == 0 || first == rows || !isOnlyUnknown {
			t.Fatalf("DeleteAll returned %d, %v; want some rows, and only ErrOutcomeUnknown", first, err)
		}
		log.ClearFaults()
		wantDeleted(t, rows-first)(db.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme"), fold.Purge()))
		wantApps(t, db, 0)
	})
}

// itemNode is a node on disk, whose table has a secret.
type itemNode struct {
	*fold.DB[life.EdgeTables]
	t   *testing.T
	log *kvtest.Log
}

func openItems(t *testing.T, log *kvtest.Log, dir string, opts ...fold.Option) itemNode {
	plain := func(c *fold.Config) { c.Store.BallastBytes, c.HTTP.NoSocket = -1, true }
	opts = append(opts, plain, onBucket(log), fold.Logger(testkit.Logger(t, "a node")))
	opts = append(opts, fold.KeepEvictedRows())
	db := testkit.Value(fold.Open(t.Context(), nil, dir, life.Edge, opts...))
	t.Cleanup(func() { _ = db.Close() }) // the test may have closed it
	return itemNode{db, t, log}
}

// put writes a value into the secret and into an indexed field, and lets each running node apply it.
func (n itemNode) put(group, id, value string, opts ...fold.WriterOption) {
	item := &lifev1.Item{Group: group, Id: id, Stamp: value + id, Padding: value}
	testkit.Value(n.With(opts...).Item.Put(n.t.Context(), item))
	time.Sleep(time.Second)
}

func TestDeleteAllErasesKeysThatTheBucketNoLongerHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "edge", Limits: kvtest.Limits{AllowTTL: true}})
		dirs := map[string]string{}
		for _, name := range []string{"writer", "scoped", "stopped"} {
			dirs[name] = t.TempDir()
		}
		writer, stopped := openItems(t, log, dirs["writer"]), openItems(t, log, dirs["stopped"])
		openItems(t, log, dirs["scoped"], fold.Scope("item.acme.", "item.acme2."))
		began := time.Now()

		secrets := []string{"live", "deleted", "expired", "compacted"}
		writer.put("acme2", "a", "neighbour")
		writer.put("acme2", "a", "later")
		writer.put("acme", "live", "secret-live")
		writer.put("acme", "expired", "secret-expired", fold.WithTTL(2*time.Second))
		writer.put("acme", "compacted", "secret-compacted")
		writer.put("acme", "deleted", "secret-deleted")
		beforeDeletes := time.Now()
		time.Sleep(time.Second)
		for _, id := range []string{"compacted", "deleted"} {
			log.PurgeMarkers()
			testkit.Must(t, writer.Tables.Item.Delete(ctx, life.ItemKey{Group: "acme", ID: id}))
			time.Sleep(time.Second)
		}
		log.Tick()
		time.Sleep(time.Minute)
		for name, dir := range dirs {
			for _, id := range secrets {
				if ondisk.Holding(t, dir, "secret-"+id) == nil {
					t.Fatalf("the %s node lacks the %s secret before the purge", name, id)
				}
			}
		}
		testkit.Must(t, stopped.Close())

		wantDeleted(t, 1)(life.NewItemWriter(log).DeleteAll(ctx, life.ItemByGroup("acme"), fold.Purge()))
		testkit.Must(t, writer.Sync(ctx))
		for change, err := range writer.Tables.Item.Log(ctx, life.ItemByGroup("acme"), began) {
			if change.Old != nil || change.New != nil || err != nil {
				t.Errorf("the log has %+v (%v), want no value", change, err)
			}
		}
		reverted, err := writer.Tables.Item.Revert(ctx, life.ItemByGroup("acme"), fold.RevertOptions{To: beforeDeletes})
		if !errors.Is(err, fold.ErrRevertIncomplete) || len(reverted.Restored) > 0 {
			t.Errorf("the revert returned %+v, %v; want it incomplete, without a restored row", reverted, err)
		}
		writer.put("acme", "live", "again") // replaces the key's purge marker
		openItems(t, log, dirs["stopped"])
		time.Sleep(time.Minute)

		isJournal := func(name string) bool { return strings.Contains(name, ".undo") }
		for name, dir := range dirs {
			for _, id := range secrets {
				if files := ondisk.Holding(t, dir, "secret-"+id); files != nil {
					t.Errorf("the %s node has the %s secret in %v", name, id, files)
				}
			}
			if files := ondisk.Holding(t, dir, "neighbour"); !slices.ContainsFunc(files, isJournal) {
				t.Errorf("the %s node has the other group's earlier value in %v, want its journal", name, files)
			}
		}
	})
}

func TestDeleteAllErasesSecretsOnANodeThatMissesItsMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, dir := t.Context(), t.TempDir()
		log := kvtest.NewLog(kvtest.Options{Bucket: "edge", Limits: kvtest.Limits{MaxAge: keptMaxAge}})
		writer, stopped := openItems(t, log, t.TempDir()), openItems(t, log, dir)
		writer.put("acme", "a", "secret")
		testkit.Must(t, writer.Tables.Item.Delete(ctx, life.ItemKey{Group: "acme", ID: "a"}))
		writer.put("other", "a", "value")
		testkit.Must(t, stopped.Close())

		wantDeleted(t, 0)(writer.Tables.Item.DeleteAll(ctx, life.ItemByGroup("acme"), fold.Purge()))
		passMaxAge(log)
		writer.put("other", "a", "later")
		if ondisk.Holding(t, dir, "secreta") == nil {
			t.Fatal("the stopped node lacks the secret before it starts")
		}
		openItems(t, log, dir)
		time.Sleep(time.Minute)
		if files := ondisk.Holding(t, dir, "secreta"); files != nil {
			t.Errorf("the node has the secret in %v", files)
		}
	})
}

// Without debug_redact, a node does not take a missed write for a purge.
func TestDeleteAllKeepsAMissedPurgeOutOfTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, shared, began := t.Context(), foldtest.Shared(), time.Now()
		node, writer := foldtest.Start(t, admin.Admin, shared), foldtest.Open(t, admin.Admin, shared)
		testkit.Value(node.Tables.App.Put(ctx, healthyApp(shopApp, "purged")))
		node.CutOff()
		wantDeleted(t, 1)(writer.Tables.App.DeleteAll(ctx, admin.AppByTenant("acme"), fold.Purge()))
		testkit.Value(writer.Tables.App.Put(ctx, healthyApp(shopApp, "new")))
		node.Reconnect()
		testkit.Must(t, node.Sync(ctx))

		var origins []string
		for change, err := range node.Tables.App.Log(ctx, admin.AppAll(), began) {
			testkit.Must(t, err)
			origins = append(origins, change.Old.GetSpec().GetOrigin(), change.New.GetSpec().GetOrigin())
		}
		if want := []string{"", "new"}; !slices.Equal(origins, want) {
			t.Errorf("the log has the origins %q, want %q", origins, want)
		}
	})
}
