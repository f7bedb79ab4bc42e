package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"

	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
)

var errIncomplete = errors.New("the bucket may have evicted routes and claims, and no router has supplied all of them")

// edgeTables are the routes and the claims.
type edgeTables struct {
	routes  routesv1fold.RouteReadWriter
	domains domainsv1fold.DomainReadWriter
}

// runOnNode runs a command on a temporary node, which gets the rows that the bucket has evicted from the routers.
func (c controlFlags) runOnNode(
	ctx context.Context, nc *nats.Conn, dir, name string, args []string, stdout, stderr io.Writer,
) (err error) {
	schema := runtime.NewSchema(routesv1fold.Edge.Bucket(), func(b *runtime.Binder) edgeTables {
		return edgeTables{routesv1fold.Edge.Bind(b).Route, domainsv1fold.Edge.Bind(b).Domain}
	})
	log := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	auditSoon := func(c *fold.Config) { c.Repair.AuditEvery = time.Second } // hasAllRows may wait for an audit
	db, err := fold.Open(ctx, nc, dir, schema, fold.Logger(log), fold.KeepEvictedRows(), auditSoon)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	complete, err := hasAllRows(ctx, db.Node)
	if err != nil {
		return err
	}
	if !complete {
		fmt.Fprintln(stderr, "warning:", errIncomplete)
	}

	rows := nodeRows{db}
	if name == "list" {
		return c.list(ctx, rows, args, stdout)
	}
	tables := db.With(fold.WithFencingToken(c.token))
	domains := claims{rows: rows, domains: tables.domains.DomainWriter, refuseNew: !complete && !c.force}
	return c.write(ctx, tables.routes.RouteWriter, domains, name, args, stdout)
}

// hasAllRows waits until a new node knows whether it may lack evicted rows.
func hasAllRows(ctx context.Context, n *fold.Node) (bool, error) {
	for {
		status := n.Status()
		if complete := !strings.Contains(status.Owed, "listing"); complete || status.Unproven {
			return complete, nil
		}

		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return false, fmt.Errorf("check for evicted rows: %w", ctx.Err())
		}
	}
}

// nodeRows reads from a node. Each read catches up first.
type nodeRows struct{ db *fold.DB[edgeTables] }

func (n nodeRows) claim(ctx context.Context, key domainsv1fold.DomainKey) (domainsv1fold.DomainRow, bool, error) {
	if err := n.db.Sync(ctx); err != nil {
		return domainsv1fold.DomainRow{}, false, err
	}

	for rejection, err := range n.db.Tables.domains.Rejected(ctx) {
		if err != nil {
			return domainsv1fold.DomainRow{}, false, err
		}
		if rejection.Key == key.String() {
			return domainsv1fold.DomainRow{}, false, rejection
		}
	}
	return n.db.Tables.domains.GetRow(ctx, key)
}

func (n nodeRows) routeKeys(ctx context.Context, prefix routesv1fold.RoutePrefix) ([]routesv1fold.RouteKey, error) {
	routes, rejected, err := n.routes(ctx, prefix)
	if err != nil {
		return nil, err
	}

	var keys []routesv1fold.RouteKey
	for _, route := range routes {
		keys = append(keys, route.Key)
	}
	for _, rejection := range rejected {
		if key, err := routesv1fold.ParseRouteKey(rejection.Key); err == nil {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

func (n nodeRows) routes(
	ctx context.Context, prefix routesv1fold.RoutePrefix,
) (routes []routesv1fold.RouteRow, rejected []*fold.Rejection, _ error) {
	if err := n.db.Sync(ctx); err != nil {
		return nil, nil, err
	}

	for route, err := range n.db.Tables.routes.List(ctx, prefix) {
		if err != nil {
			return nil, nil, err
		}
		if route.Stale == nil {
			routes = append(routes, route)
		}
	}
	for rejection, err := range n.db.Tables.routes.Rejected(ctx) {
		if err != nil {
			return nil, nil, err
		}
		if strings.HasPrefix(rejection.Key, prefix.String()) {
			rejected = append(rejected, rejection)
		}
	}
	return routes, rejected, nil
}
