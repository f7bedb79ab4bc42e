package healing

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func withoutNATS(c *fold.Config) { c.Domain, c.NATS.Timeout = "absent", time.Second }

func wantDamaged(t *testing.T, db *nodetest.DB) {
	t.Helper()
	if s := db.Status(); s.Store.Damage == "" || s.Ready() == nil {
		t.Fatalf("damage %q, Ready returns %v", s.Store.Damage, s.Ready())
	}
}

func TestADamagedStoreServesUntilItCanBeLoaded(t *testing.T) {
	s := newStored(t)
	dir := s.oneTable()
	harmRows(t, dir)
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "damage-found"), nil, 0o600))
	db := s.node(dir, withoutNATS)
	wantDamaged(t, db)
	readable := 0
	for i := range storedRows {
		if has, _ := db.Tables.Site.Has(t.Context(), naturalv1fold.SiteKey{Tenant: nodetest.Site(i).GetTenant(), Host: nodetest.Site(i).GetHost()}); has {
			readable++
		}
	}
	if readable < storedRows/2 {
		t.Errorf("%d rows can be read", readable)
	}
	testkit.Must(t, db.Close())
	wantAside(t, dir, false)
	wantWell(t, s.node(dir), storedRows)
}

// spoilRecords replaces each record of a closed store with one that has a valid checksum, and does not parse.
func spoilRecords(t *testing.T, dir string) {
	s, err := pebblestore.Open(dir, pebblestore.Options{})
	testkit.Must(t, err)
	var b store.Batch
	testkit.Must(t, store.EachValue(t.Context(), s, []byte{byte(store.SpaceData)}, func(key, _ []byte) error {
		b.Ops = append(b.Ops, store.Op{Key: append([]byte(nil), key...), Value: []byte{0xff}})
		return nil
	}))
	testkit.Must(t, errors.Join(s.Apply(t.Context(), &b, s.Cursor()), s.Close()))
}

func TestDamageAtACommit(t *testing.T) {
	s := newStored(t)
	dir := s.oneTable()
	harmRows(t, dir)
	db, err := fold.Open(testkit.Context(t), s.connect(), dir, naturalv1fold.Test, nodetest.Log(t), nodetest.NoBallast, noRowFile, noAudit,
		func(c *fold.Config) { c.ShutdownTimeout = 6 * time.Second })
	testkit.Must(t, err)
	s.put(0, storedRows) // the journal reads the old values
	testkit.Eventually(t, "a commit fails", func() bool { return db.Status().FlushError != "" })
	wantDamaged(t, db)
	if db.Close() == nil {
		t.Error("Close returns nil with updates that are not committed")
	}
	wantWell(t, s.node(dir), storedRows)
	wantAside(t, dir, true)
}

// tunnelStore returns a closed store with two rows, whose bucket is gone. Its origin is from before the second row, as after a crash.
func tunnelStore(t *testing.T, s *natstest.Server, lasting bool) (string, jetstream.JetStream) {
	ctx, nc, dir := testkit.Context(t), nodetest.Connect(t, s), t.TempDir()
	owner, err := fold.Open(ctx, nc, t.TempDir(), ownedv1fold.Tunnels, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	session, err := owner.OpenSession(ctx, time.Minute, func(context.Context, *runtime.Session) error { return nil })
	testkit.Must(t, err)
	_, err = owner.With(session).Tunnel.Put(ctx, &ownedv1.Tunnel{Id: "a"})
	testkit.Must(t, err)
	db, err := fold.Open(ctx, nc, dir, ownedv1fold.Tunnels, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	origin, err := os.ReadFile(filepath.Join(dir, "origin"))
	testkit.Must(t, err)
	tables := owner.With(session)
	if lasting {
		tables = owner.Tables
	}
	rev, err := tables.Tunnel.Put(ctx, &ownedv1.Tunnel{Id: "b"})
	testkit.Must(t, err)
	testkit.Must(t, errors.Join(db.WaitApplied(ctx, rev), db.Close(), owner.Close(), os.WriteFile(filepath.Join(dir, "origin"), origin, 0o600)))
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	testkit.Must(t, js.DeleteKeyValue(ctx, "tunnels"))
	return dir, js
}

func TestADamagedStoreOfOwnedRowsNeedsNoPermit(t *testing.T) {
	for name, c := range map[string]struct{ replaced, lasting bool }{
		"gone":                    {},
		"replaced":                {replaced: true},
		"gone, a lasting row":     {lasting: true},
		"replaced, a lasting row": {replaced: true, lasting: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := natstest.New(t)
			dir, js := tunnelStore(t, s, c.lasting)
			harm(t, dir, "MANIFEST-*", os.Remove)
			if c.replaced {
				_, err := js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "tunnels"})
				testkit.Must(t, err)
			}
			db, err := fold.Open(testkit.Context(t), js.Conn(), dir, ownedv1fold.Tunnels, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
			if err == nil {
				testkit.Must(t, db.Close())
			}
			if c.lasting && !errors.Is(err, fold.ErrOnlyCopy) || !c.lasting && err != nil {
				t.Fatalf("Open returns %v", err)
			}
		})
	}
}

func TestOwnedRowsGetANewBucketAfterAnEarlyCrash(t *testing.T) {
	t.Parallel()
	dir, js := tunnelStore(t, natstest.New(t), false)
	for range 3 {
		badrow.BeginStart(dir) // a run that never ends
	}
	db, err := fold.Open(testkit.Context(t), js.Conn(), dir, ownedv1fold.Tunnels, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	testkit.Must(t, errors.Join(db.WaitHydrated(testkit.Context(t)), db.Close()))
}

func TestANodeThatAdoptedAnEmptyLogStartsWithoutNATS(t *testing.T) {
	s := newStored(t)
	ctx, nc, dir := testkit.Context(t), s.connect(), t.TempDir()
	db, err := fold.Open(ctx, nc, dir, ownedv1fold.Tunnels, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	testkit.Must(t, db.Tables.Tunnel.Delete(ctx, ownedv1fold.TunnelKey{ID: "a"}))
	testkit.Must(t, db.WaitApplied(ctx, runtime.Seq(1)))
	testkit.Must(t, db.Close())

	db, err = fold.Open(ctx, nc, dir, ownedv1fold.Tunnels, nodetest.Create, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	testkit.Must(t, db.WaitHydrated(ctx))
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	testkit.Must(t, js.DeleteKeyValue(ctx, "tunnels"))
	testkit.Eventually(t, "the node has adopted the new bucket", func() bool { return db.Cursor().IsNone() })
	testkit.Must(t, db.Close())

	db, err = fold.Open(ctx, nc, dir, ownedv1fold.Tunnels, withoutNATS, nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	if !db.Status().Resumed {
		t.Error("the store counts as one that was never loaded")
	}
	testkit.Must(t, db.Close())
}

func TestARecordThatDoesNotParseIsDamage(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*testing.T, *nodetest.DB) error{
		"Get": func(t *testing.T, db *nodetest.DB) error {
			_, _, err := db.Tables.Site.Get(t.Context(), nodetest.ShopKey)
			return err
		},
		"List": func(t *testing.T, db *nodetest.DB) error { _, err := nodetest.ScanSites(t, db); return err },
	} {
		t.Run(name, func(t *testing.T) {
			s, db, dir := runningShop(t)
			testkit.Must(t, db.Close())
			spoilRecords(t, dir)
			db = nodetest.Open(t, s, dir, withoutNATS)
			if err := read(t, db); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("the read returns %v", err)
			}
			wantDamaged(t, db)
			testkit.Must(t, db.Close())
			db = nodetest.Open(t, s, dir, withoutNATS)
			wantDamaged(t, db)
			testkit.Must(t, db.Close())
			wantWell(t, nodetest.Open(t, s, dir), 1)
		})
	}
}

func TestConditionDamaged(t *testing.T) {
	s := newStored(t)
	dir := s.oneTable()
	harmRows(t, dir)
	db := s.node(dir, noRowFile, noAudit, fold.Join("a", nil))
	go func() { _ = db.Elect(t.Context(), "dns", 3*time.Second, func(context.Context) error { return nil }) }()
	hasRole := func(role string) bool {
		elections := db.Status().Elections
		return len(elections) == 1 && elections[0].Role == role
	}
	testkit.Eventually(t, "the node leads, or has found the damage", func() bool { return hasRole("leader") || db.Status().Store.Damage != "" })
	for i := range storedRows { // one of the reads finds the damage
		_, _ = db.Tables.Site.Has(t.Context(), naturalv1fold.SiteKey{Tenant: nodetest.Site(i).GetTenant(), Host: nodetest.Site(i).GetHost()})
	}
	wantDamaged(t, db)
	testkit.Eventually(t, "the node is unfit to lead", func() bool { return hasRole("unfit") })
	js, err := jetstream.New(s.connect())
	testkit.Must(t, err)
	nodes, err := fleet.Open(testkit.Context(t), js, "test")
	testkit.Must(t, err)
	testkit.Eventually(t, "a wait names the damage", func() bool {
		// Real time: the wait must expire, and one that ends too early is repeated.
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		report, err := nodes.WaitAll(ctx)
		if err == nil {
			t.Fatalf("the wait succeeds: %+v", report)
		}
		return report != nil && len(report.Behind) == 1 && report.Behind[0].Reason == "store damaged"
	})
}

func TestDeriveAfterDamage(t *testing.T) {
	s, hosts := newStored(t), deriveHosts("")
	harm(t, s.dir, "*.sst", flipAt(0.5))
	db := s.node(s.dir, hosts.Option(), noRowFile)
	wantAside(t, s.dir, true)
	wantWell(t, db, storedRows)
	if n := len(maps.Collect(hosts.All())); n != storedRows {
		t.Errorf("%d values, want %d", n, storedRows)
	}
}
