package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// runNode runs a node with three indexes and a hook. It prints a line once the step has happened, and runs until its
// standard input ends.
func runNode(ctx context.Context, step, url, dir string) {
	happened := make(chan struct{})
	hook := func(context.Context, []routesv1fold.RouteEvent) error { return nil }
	options := []fold.Option{
		fold.Hooks(routesv1fold.RouteDesc, nil, hook), fold.KeepEvictedRows(),
		func(c *fold.Config) { c.Store.Memory = &pebblestore.Memory{Bytes: int64(*budgetMiB) << 20} },
		report(step, sync.OnceFunc(func() { close(happened) })),
	}
	if step == export || step == restore {
		options = append(options, fold.Artifacts())
	}
	db := rig.Must(fold.Open(ctx, rig.Must(fold.Connect(ctx, url)), dir, routesv1fold.Edge, options...))
	rig.Check(db.WaitHydrated(ctx))
	<-happened
	if step == export {
		awaitArtifact(db.Node)
	}
	fmt.Println("done")

	rig.Must(io.Copy(io.Discard, os.Stdin))
	if n := rig.Must(db.Tables.Route.Count(ctx, routesv1fold.RouteAll())); int(n) != *rows {
		rig.Fatalf("%d rows instead of %d", n, *rows)
	}
	rig.Check(db.Close())
}

// awaitArtifact waits for the node's first scheduled export.
func awaitArtifact(n *fold.Node) {
	for {
		switch s := n.Status(); {
		case s.Export == nil:
		case s.Export.Failures > 0:
			rig.Fatalf("the export fails: %+v", s.Side)
		case s.Export.Revision != 0:
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// report calls happened at the event that proves the step.
func report(step string, happened func()) fold.Option {
	after := func(plan protocol.Plan) func(*runtime.RepairReport) {
		return func(r *runtime.RepairReport) {
			if r.Plan != plan.String() || r.Error != "" {
				rig.Fatalf("the repair is no %v that succeeded: %+v", plan, r)
			}
			happened()
		}
	}
	return func(c *fold.Config) {
		switch step {
		case audit:
			c.Repair.AuditEvery = time.Second
			c.Events.AuditDone = func(r *runtime.RepairReport) {
				if r.Error != "" {
					rig.Fatalf("audit: %s", r.Error)
				}
				happened()
			}
		case repair:
			c.Events.RepairDone = after(protocol.PlanRelist)
		case restore:
			c.Events.RepairDone = after(protocol.PlanRestore)
		case rebuild:
			c.Events.Rebuild = func(runtime.RebuildProgress) { happened() }
		default:
			happened()
		}
	}
}
