package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/runtime/fleet"
)

// badOrigin is where the bad deploy sends the stable routes.
const badOrigin = "10.6.6.6:80"

// changeResult is what the fleet reported about a change, and how many routers then served the first route as expected.
type changeResult struct {
	Applied  int `json:"applied"`
	Rejected int `json:"rejected"`
	Serving  int `json:"serving"`
}

func (d *demo) routers() []*process { return []*process{d.a.Load(), d.b.Load(), d.fresh.Load()} }

// changeRoutes plays a change that the routers reject, one that they accept although it is wrong, and the undo of that.
func (d *demo) changeRoutes(ctx context.Context) error {
	d.show.stopLive()
	nodes, err := d.openFleet(ctx)
	if err != nil {
		return err
	}
	send := func(n int, origin string) error { return d.apply(ctx, n, origin) }
	if d.res.Invalid, err = d.change(ctx, nodes, "an origin without a port is written", goodOrigin, func() error { return send(1, "10.0.0.7") }); err != nil {
		return err
	}
	what := fmt.Sprintf("a deploy sends %d routes to %s", stable, badOrigin)
	if d.res.Wrong, err = d.change(ctx, nodes, what, badOrigin, func() error { return send(stable, badOrigin) }); err != nil {
		return err
	}
	what = fmt.Sprintf("router a reverts the routes to revision %s", count(d.res.Head))
	d.res.Undo, err = d.change(ctx, nodes, what, goodOrigin, func() error {
		a := d.a.Load()
		if err := a.command(commandRevert + " " + strconv.FormatUint(d.res.Head, 10)); err != nil {
			return err
		}
		m, err := a.wait(ctx, "reverted")
		d.res.Reverted = m.Rows
		return err
	})
	return err
}

// apply applies the stable routes as fold apply does, with another origin for the first n. It forces a plan that is refused as large.
func (d *demo) apply(ctx context.Context, n int, origin string) error {
	routes := make([]*routesv1.Route, stable)
	for i := range routes {
		routes[i] = d.writer.route(i)
	}
	for _, r := range routes[:n] {
		r.Origin = origin
	}
	plan, err := d.writer.w.Plan(ctx, routes)
	if err != nil {
		return err
	}
	if plan.Changed != n {
		return fmt.Errorf("the plan changes %d routes, not %d", plan.Changed, n)
	}
	last := plan.Changes()[n-1]
	d.show.say("apply %d routes: %d to change, %d unchanged", stable, plan.Changed, plan.Unchanged)
	d.show.say("  ~ Route %s %s   origin: %s -> %s", last.Key.Tenant, last.Key.Domain, last.Old.GetOrigin(), last.New.GetOrigin())
	_, err = plan.Apply(ctx)
	if large, ok := errors.AsType[*fold.LargeChangeError](err); ok {
		d.show.say("  refused: %v; the deploy forces it", large)
		_, err = plan.Apply(ctx, fold.Force())
	}
	return err
}

// openFleet returns the fleet once all routers have joined it.
func (d *demo) openFleet(ctx context.Context) (*fleet.Fleet, error) {
	f, err := fleet.Open(ctx, d.js, d.bucket.Name())
	if err != nil {
		return nil, err
	}
	for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
		nodes, _ := f.Nodes(ctx) // there is no roster until one has joined
		joined := 0
		for _, n := range nodes {
			if !n.Missing && !n.Duplicate && !n.Heartbeat.IsZero() {
				joined++
			}
		}
		if joined == len(d.routers()) && joined == len(nodes) {
			return f, nil
		}
	}
	return nil, fmt.Errorf("wait for the routers to join their fleet: %w", ctx.Err())
}

// change calls write, asks the fleet what became of it, and counts the routers that send the first route to want.
func (d *demo) change(ctx context.Context, nodes *fleet.Fleet, what, want string, write func() error) (r changeResult, err error) {
	if err := write(); err != nil {
		return r, err
	}
	report, err := nodes.WaitAll(ctx)
	if err != nil && !errors.Is(err, fleet.ErrNotServed) {
		return r, err
	}
	r.Applied, r.Rejected = len(report.Applied), len(report.Rejected)
	for _, p := range d.routers() {
		if originAt(ctx, p.ready().Address, 0) == want {
			r.Serving++
		}
	}
	d.show.say("%s: %v; %d routers send %s to %s", what, report, r.Serving, domain(0), want)
	return r, nil
}
