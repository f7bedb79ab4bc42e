package foldtest_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	accessv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1"
	access "github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1/accessv1fold"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	matched "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

const oneDay = 24 * time.Hour

// massAlerts names the alerts of a node's tables.
func massAlerts(tables []runtime.TableStatus) string {
	var alerts []string
	for _, t := range tables {
		if t.MassChange != nil {
			alerts = append(alerts, "change")
		}
		if t.MassDelete != nil {
			alerts = append(alerts, "delete")
		}
	}
	return strings.Join(alerts, " ")
}

// churnedTable is a running node with one table.
type churnedTable struct {
	*fold.Node
	ready  func() error
	put    func(id, value string, ttl time.Duration) error
	delete func(id string) error
}

func openChurned(t *testing.T, kind string, opts ...fold.Option) churnedTable {
	ctx := t.Context()
	switch kind {
	case "drop":
		db := foldtest.Open(t, access.Access, opts...)
		put := func(id, value string, ttl time.Duration) error {
			row := &accessv1.Credential{Id: id, SecretHash: []byte(value)}
			_, err := db.With(fold.WithTTL(ttl)).Credential.Put(ctx, row)
			return err
		}
		remove := func(id string) error { return db.Tables.Credential.Delete(ctx, access.CredentialKey{ID: id}) }
		return churnedTable{db.Node, db.Ready, put, remove}
	case "keep":
		db := foldtest.Open(t, matched.Leases, opts...)
		put := func(id, value string, ttl time.Duration) error {
			_, err := db.With(fold.WithTTL(ttl)).Seat.Put(ctx, &matchedv1.Seat{Name: id, Holder: id + value})
			return err
		}
		remove := func(id string) error { return db.Tables.Seat.Delete(ctx, matched.SeatKey{Name: id}) }
		return churnedTable{db.Node, db.Ready, put, remove}
	}
	db := foldtest.Open(t, admin.Admin, opts...)
	put := func(id, value string, ttl time.Duration) error {
		_, err := db.With(fold.WithTTL(ttl)).Tenant.Put(ctx, &adminv1.Tenant{Id: id, MaxApps: uint32(len(value))})
		return err
	}
	remove := func(id string) error { return db.Tables.Tenant.Delete(ctx, admin.TenantKey{ID: id}) }
	return churnedTable{db.Node, db.Ready, put, remove}
}

func TestMassAlertsGoByTheRow(t *testing.T) {
	const rows, month = 25, 30 * oneDay
	type change func(n churnedTable, log *kvtest.Log, id string) error
	overwrite := func(n churnedTable, _ *kvtest.Log, id string) error { return n.put(id, "spoilt", month) }
	retire := func(n churnedTable, _ *kvtest.Log, id string) error { return n.put(id, "old", 5*time.Second) }
	remove := func(n churnedTable, _ *kvtest.Log, id string) error { return n.delete(id) }
	purge := func(_ churnedTable, log *kvtest.Log, _ string) error {
		log.EvictTo(rows + 1)
		return nil
	}
	for name, c := range map[string]struct {
		kind   string
		ttl    time.Duration
		maxAge time.Duration
		change change
		want   string
	}{
		"permanent rows of a table that drops are overwritten": {kind: "drop", change: overwrite, want: "change"},
		"they are deleted":                    {kind: "drop", change: remove, want: "change delete"},
		"they are purged":                     {kind: "drop", change: purge, want: "change delete"},
		"they are given a TTL, and expire":    {kind: "drop", change: retire},
		"its rows with a TTL are renewed":     {kind: "drop", ttl: month, change: overwrite},
		"its rows with a max age are renewed": {kind: "drop", maxAge: month, change: overwrite},
		"rows with a TTL are renewed":         {ttl: month, change: overwrite},
		"rows with a TTL are deleted":         {ttl: month, change: remove},
		"rows are given a TTL, and expire":    {change: retire},
		"kept rows are renewed in time":       {kind: "keep", ttl: month, change: overwrite},
		"kept rows are deleted after that":    {kind: "keep", ttl: time.Hour, change: remove, want: "change delete"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bucket := map[string]string{"drop": "access", "keep": "leases", "": "admin"}[c.kind]
				limits := kvtest.Limits{AllowTTL: true, MaxAge: c.maxAge}
				log, disk := kvtest.NewLog(kvtest.Options{Bucket: bucket, Limits: limits}), foldtest.Disk()
				n := openChurned(t, c.kind, onBucket(log), disk, fold.KeepEvictedRows())
				for i := range rows {
					testkit.Must(t, n.put(fmt.Sprint(i), "old", c.ttl))
				}
				testkit.Must(t, n.Close())
				time.Sleep(2 * oneDay)

				n = openChurned(t, c.kind, onBucket(log), disk, fold.KeepEvictedRows())
				time.Sleep(time.Second)
				for i := range rows {
					testkit.Must(t, c.change(n, log, fmt.Sprint(i)))
				}
				time.Sleep(2 * time.Minute)
				if got := massAlerts(n.Status().Tables); got != c.want {
					t.Errorf("got the alerts %q, want %q", got, c.want)
				}
			})
		})
	}
}

// This is the recipe of docs/guides/sessions.md for a job that must not be repeated.
func TestANightlyJobThatWritesAStatusRaisesNoAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, disk := foldtest.Shared(), foldtest.Disk()
		for night := range 3 {
			db := foldtest.Open(t, admin.Admin, shared, disk)
			time.Sleep(time.Second)
			for i := range 25 {
				tenant := &adminv1.Tenant{Id: fmt.Sprint(i), Emptied: night == 1}
				testkit.Value(db.Tables.Tenant.Put(t.Context(), tenant))
			}
			time.Sleep(30 * time.Second)
			if got := massAlerts(db.Status().Tables); got != "" {
				t.Errorf("night %d has the alerts %q, want none", night, got)
			}
			testkit.Must(t, db.Close())
			time.Sleep(oneDay)
		}
	})
}
