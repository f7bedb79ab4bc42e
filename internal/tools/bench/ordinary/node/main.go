// Command node is the README's program in a fleet. Its arguments are the server's URL, the store's directory,
// "indexed" for the table with three indexes, "fold" for the one without, or "memory-indexed" or "memory" for those
// with fold.InMemory, and "true" if it calls fold.Follow. The side "map" always does, and reads from the map that it
// fills. The others read from their stores. A fifth argument sets the interval of audits.
package main

import (
	"context"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	unindexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1/unindexedv1fold"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime"
)

var ctx = context.Background()

func main() {
	url, dir, side, follows := os.Args[1], os.Args[2], os.Args[3], os.Args[4] == "true"
	nc, progress := rig.Must(fold.Connect(ctx, url)), script.NewProgress()
	observe := func(c *fold.Config) {
		c.BucketName = script.Bucket
		c.OnApplied = func(a runtime.Applied) { progress.Advance(a.Cursor.Revision()) }
		c.Events.AuditDone = func(r *runtime.RepairReport) { progress.Audited(r.Last) }
		if len(os.Args) > 5 {
			c.Repair.AuditEvery = rig.Must(time.ParseDuration(os.Args[5]))
		}
	}
	options := []fold.Option{fold.Join("node", nil), observe}
	if strings.HasPrefix(side, "memory") {
		options = append(options, fold.InMemory())
	}
	if side == "map" {
		routes := &routeMap{rows: map[unindexedv1fold.RouteKey]*unindexedv1.Route{}}
		options = append(options, fold.Follow(routes.apply, unindexedv1fold.RouteDesc))
		db := rig.Must(fold.Open(ctx, nc, dir, unindexedv1fold.Unindexed, options...))
		routes.unindexed = unindexed(db.Tables)

		script.Obey(nc, routes, progress)
		rig.Check(db.Close())
		return
	}
	if strings.HasSuffix(side, "indexed") {
		if follows {
			options = append(options, follow(routesv1fold.RouteDesc))
		}
		db := rig.Must(fold.Open(ctx, nc, dir, routesv1fold.Edge, options...))
		script.Obey(nc, indexed(db.Tables), progress)
		rig.Check(db.Close())
		return
	}
	if follows {
		options = append(options, follow(unindexedv1fold.RouteDesc))
	}
	db := rig.Must(fold.Open(ctx, nc, dir, unindexedv1fold.Unindexed, options...))
	script.Obey(nc, unindexed(db.Tables), progress)
	rig.Check(db.Close())
}

// follow takes the events of a table, and keeps nothing.
func follow[K fold.Key, V proto.Message](table *fold.Desc[K, V]) fold.Option {
	return fold.Follow(func(_ context.Context, c fold.Changes) error {
		fold.Events(c, table)
		return nil
	}, table)
}

type indexed routesv1fold.EdgeTables

func (t indexed) Has(domain string) bool {
	_, ok, err := t.Route.Get(ctx, routesv1fold.RouteKey{Tenant: script.Tenant, Domain: domain})
	return rig.Must(ok, err)
}

func (t indexed) Put(domain, origin string) {
	rig.Must(t.Route.Put(ctx, &routesv1.Route{Tenant: script.Tenant, Domain: domain, Origin: origin}))
}

type unindexed unindexedv1fold.UnindexedTables

func (t unindexed) Has(domain string) bool {
	_, ok, err := t.Route.Get(ctx, unindexedv1fold.RouteKey{Tenant: script.Tenant, Domain: domain})
	return rig.Must(ok, err)
}

func (t unindexed) Put(domain, origin string) {
	rig.Must(t.Route.Put(ctx, &unindexedv1.Route{Tenant: script.Tenant, Domain: domain, Origin: origin}))
}

// routeMap keeps the routes in a map, as command watchall does.
type routeMap struct {
	unindexed // for Put

	mu   sync.Mutex
	rows map[unindexedv1fold.RouteKey]*unindexedv1.Route
}

func (m *routeMap) apply(_ context.Context, c fold.Changes) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, e := range fold.Events(c, unindexedv1fold.RouteDesc) {
		m.rows[e.Key] = e.New
	}
	return nil
}

func (m *routeMap) Has(domain string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.rows[unindexedv1fold.RouteKey{Tenant: script.Tenant, Domain: domain}] != nil
}
