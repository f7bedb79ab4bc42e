package nodes

import (
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2/foldtestv2fold"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

func onSites(apply func(context.Context, []naturalv1fold.SiteEvent) error) fold.Option {
	return fold.Hooks(naturalv1fold.SiteDesc, nil, apply)
}

func TestEveryWriteReturnsOnceItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Each batch is delayed, so that a write which did not wait would return before its row can be read.
		slowly := onSites(func(context.Context, []naturalv1fold.SiteEvent) error { time.Sleep(time.Second); return nil })
		db, ctx := foldtest.Open(t, naturalv1fold.Test, slowly, fold.Resident(naturalv1fold.SiteDesc)), t.Context()
		sites := db.Tables.Site
		for name, write := range map[string]func() error{
			"Put":    func() error { _, err := sites.Put(ctx, nodetest.Shop); return err },
			"Create": func() error { _, err := sites.Create(ctx, nodetest.Shop); return err },
			"Mutate": func() error {
				_, err := sites.Mutate(ctx, nodetest.ShopKey, func(*naturalv1.Site, bool) (*naturalv1.Site, error) { return nodetest.Shop, nil })
				return err
			},
			"Commit": func() error {
				b := db.NewBatch()
				db.Tables.Port.PutIn(b, &naturalv1.Port{Number: 1, Host: "a"})
				sites.PutIn(b, nodetest.Shop)
				return b.Commit(ctx)
			},
		} {
			testkit.Must(t, write())
			if _, ok := sites.Peek(nodetest.ShopKey); !ok {
				t.Errorf("%s returns before the row is read", name)
			}
			testkit.Must(t, sites.Delete(ctx, nodetest.ShopKey))
			nodetest.WantShop(t, db, false)
		}
	})
}

func TestAWriteReportsItsRejection(t *testing.T) {
	db := foldtest.Open(t, naturalv1fold.Test, onSites(func(_ context.Context, events []naturalv1fold.SiteEvent) (err error) {
		for _, e := range events {
			if e.Op == fold.OpPut && e.Key.Tenant == "acme" {
				err = errors.Join(err, fold.Reject(e, errors.New("unknown tenant")))
			}
		}
		return err
	}))
	check := func(err error, last, rejected uint64) {
		t.Helper()
		written, _ := errors.AsType[*fold.WrittenError](err)
		rej, _ := errors.AsType[*fold.Rejection](err)
		if written == nil || written.Revision.Seq() != last || rej == nil || rej.Revision != rejected || rej.Err.Error() != "unknown tenant" {
			t.Fatalf("the write returns %v", err)
		}
		if !strings.Contains(err.Error(), "HOOK: unknown tenant") || !strings.Contains(fold.Hint(err), "write a valid one") {
			t.Errorf("error %q, hint %q", err, fold.Hint(err))
		}
	}
	rev, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
	check(err, 1, 1)
	if rev.Seq() != 1 {
		t.Errorf("the revision is %d", rev.Seq())
	}
	b := db.NewBatch()
	db.Tables.Site.PutIn(b, nodetest.Shop)
	db.Tables.Site.PutIn(b, &naturalv1.Site{Tenant: "other", Host: "a"})
	check(b.Commit(testkit.Context(t)), 3, 2)
	testkit.Must(t, db.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
}

func TestAWriteDoesNotWaitForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var broken atomic.Bool
		errBroken := errors.New("broken")
		broken.Store(true)
		db := foldtest.Open(t, naturalv1fold.Test, onSites(func(_ context.Context, events []naturalv1fold.SiteEvent) error {
			if broken.Load() {
				return errBroken
			}
			if events[0].Op != fold.OpPut {
				time.Sleep(time.Minute)
			}
			return nil
		}))
		rev, err := db.Tables.Site.Put(t.Context(), nodetest.Shop)
		if !errors.As(err, new(*fold.WrittenError)) || !errors.Is(err, errBroken) {
			t.Fatalf("Put returns %v", err)
		}
		time.Sleep(time.Hour) // far more failures than stop a fold of package runtime
		broken.Store(false)
		testkit.Must(t, db.WaitApplied(testkit.Context(t), rev))
		nodetest.WantShop(t, db, true)

		if err := db.Tables.Site.Delete(t.Context(), nodetest.ShopKey); !errors.As(err, new(*fold.WrittenError)) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Delete returns %v", err)
		}
		time.Sleep(time.Minute)
	})
}

func TestAHookCanWrite(t *testing.T) {
	var db *nodetest.DB
	db = foldtest.Open(t, naturalv1fold.Test, onSites(func(ctx context.Context, events []naturalv1fold.SiteEvent) error {
		_, err := db.Tables.Port.Put(ctx, &naturalv1.Port{Number: 443, Host: events[0].Key.Host})
		return err
	}))
	rev, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
	testkit.Must(t, err)
	_, err = db.Tables.Port.Put(testkit.Context(t), &naturalv1.Port{Number: 80, Host: nodetest.Shop.GetHost()})
	testkit.Must(t, err)
	if n, err := db.Tables.Port.CountByHost(testkit.Context(t), nodetest.Shop.GetHost()); n != 2 || err != nil || rev.Seq() != 1 {
		t.Errorf("%d ports, %v", n, err)
	}
}

func TestScope(t *testing.T) {
	db := foldtest.Open(t, naturalv1fold.Test, fold.Scope(naturalv1fold.SiteByTenant("acme").String()), fold.Scope("site.more."))
	for _, site := range []*naturalv1.Site{nodetest.Shop, {Tenant: "other", Host: "a"}} {
		_, err := db.Tables.Site.Put(testkit.Context(t), site)
		testkit.Must(t, err)
	}
	_, err := db.Tables.Port.Put(testkit.Context(t), &naturalv1.Port{Number: 1, Host: "a"})
	testkit.Must(t, err)
	sites, err1 := db.Tables.Site.Count(testkit.Context(t), naturalv1fold.SiteAll())
	ports, err2 := db.Tables.Port.Count(testkit.Context(t), naturalv1fold.PortAll())
	testkit.Must(t, errors.Join(err1, err2))
	if sites != 1 || ports != 0 {
		t.Errorf("%d sites and %d ports", sites, ports)
	}
}

func TestAtAndWith(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := foldtest.Shared()
		db := foldtest.Open(t, naturalv1fold.Test, shared, fold.CreateBucket(fold.BucketConfig{MarkerTTL: time.Hour}))
		snap, err := db.Snapshot()
		testkit.Must(t, err)
		defer snap.Close()
		_, err = db.With(fold.WithTTL(time.Minute)).Site.Put(t.Context(), nodetest.Shop)
		testkit.Must(t, err)
		if ok, err := db.At(snap).Site.Has(t.Context(), nodetest.ShopKey); ok || err != nil {
			t.Errorf("the snapshot has the later row: %v", err)
		}
		nodetest.WantShop(t, foldtest.Open(t, naturalv1fold.Test, shared), true)
		time.Sleep(2 * time.Minute)
		nodetest.WantShop(t, foldtest.Open(t, naturalv1fold.Test, shared), false)
	})
}

func TestTablesOfAnotherPackage(t *testing.T) {
	var more naturalv1fold.TestTables
	db := foldtest.Open(t, foldtestv2fold.Test, fold.Also(naturalv1fold.Test, &more), fold.Resident(naturalv1fold.SiteDesc))
	_, err := more.Site.Put(testkit.Context(t), nodetest.Shop)
	testkit.Must(t, err)
	if _, ok := more.Site.Peek(nodetest.ShopKey); !ok || len(db.Status().Tables) != 3 {
		t.Errorf("Peek returns %v; tables: %+v", ok, db.Status().Tables)
	}

	_, err = fold.Open(testkit.Context(t), nil, t.TempDir(), naturalv1fold.Test, foldtest.Shared(), fold.Resident(foldtestv1fold.RouteDesc))
	if err == nil || !strings.Contains(err.Error(), "foldtest.v1.Route, which is not in the schema") {
		t.Errorf("Open returns %v", err)
	}
}

func TestLoadHookAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, disk := foldtest.Shared(), foldtest.Disk()
		db := foldtest.Open(t, naturalv1fold.Test, shared, disk)
		_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
		testkit.Must(t, errors.Join(err, db.Close()))
		var loaded []naturalv1fold.SiteKey
		foldtest.Open(t, naturalv1fold.Test, shared, disk, fold.Hooks(naturalv1fold.SiteDesc, func(_ context.Context, rows naturalv1fold.SiteRows) error {
			for row, err := range rows {
				testkit.Must(t, err)
				loaded = append(loaded, row.Key)
			}
			return nil
		}, nil))
		if len(loaded) != 1 || loaded[0] != nodetest.ShopKey {
			t.Errorf("the hook gets %v", loaded)
		}
	})
}

func TestMistakesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, other := foldtest.Open(t, naturalv1fold.Test), foldtest.Open(t, naturalv1fold.Test)
		snap, err := other.Snapshot()
		testkit.Must(t, err)
		defer snap.Close()
		_, foreign := db.At(snap).Site.Has(testkit.Context(t), nodetest.ShopKey)
		_, noTerm := db.With((*fold.Term)(nil)).Site.Put(testkit.Context(t), nodetest.Shop)
		testkit.Must(t, db.Close())
		_, closed := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
		hooks := onSites(func(context.Context, []naturalv1fold.SiteEvent) error { return nil })
		_, twice := fold.Open(testkit.Context(t), nil, t.TempDir(), naturalv1fold.Test, foldtest.Shared(), hooks, hooks)
		for want, err := range map[string]error{"another DB": foreign, "is nil": noTerm, "closed": closed, "twice": twice} {
			if err == nil || !strings.Contains(err.Error(), want) || errors.As(err, new(*fold.WrittenError)) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// fatalT records the first fatal error, and ends the goroutine as a test does.
type fatalT struct {
	*testing.T
	fatal chan string
}

func (t fatalT) Fatal(args ...any) { t.fatal <- fmt.Sprint(args...); goruntime.Goexit() }

func TestFoldtestReportsAHookThatFailsTheFirstLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, inner := foldtest.Shared(), fatalT{t, make(chan string)}
		_, err := foldtest.Open(t, naturalv1fold.Test, shared).Tables.Site.Put(t.Context(), nodetest.Shop)
		testkit.Must(t, err)
		go foldtest.Open(inner, naturalv1fold.Test, shared, onSites(func(context.Context, []naturalv1fold.SiteEvent) error { return errors.New("broken") }))
		if text := testkit.Receive(t, "Open fails", inner.fatal); !strings.Contains(text, "broken") {
			t.Errorf("Open fails with %q", text)
		}
	})
}
