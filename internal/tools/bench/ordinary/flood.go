package main

import (
	"iter"
	"strings"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

// numberedRoutes yields the routes under the keys that script.Read reads, in scattered order.
func numberedRoutes(rows synthetic.Set) iter.Seq[*routesv1.Route] {
	const prime = 104_729
	return func(yield func(*routesv1.Route) bool) {
		i := 0
		for route := range rows.Routes() {
			i = (i + prime) % int(rows)
			route.Tenant, route.Domain = script.Tenant, script.Domain(i)
			route.Origin += strings.Repeat("x", *pad)
			if !yield(route) {
				return
			}
		}
	}
}

func (d *day) reads() {
	before := d.process.CPU()
	d.process.Ask(script.Read, int(d.rows))
	d.note("CPU for a read, µs", rig.Micros(d.process.CPU()-before)/script.Reads)
}

// floodOfUpdates changes each row once, as fast as the server takes it.
func (d *day) floodOfUpdates() {
	before, peak := d.process.CPU(), d.process.WatchMemory()
	for route := range numberedRoutes(d.rows) {
		route.Weight++
		d.bucket.PutRoute(route)
	}
	d.process.Ask(script.Await, d.bucket.Flush())
	cpu := d.process.CPU() - before
	_, later := d.process.AwaitQuiet()
	d.note("CPU for an update in a flood, µs", rig.Micros(cpu+later)/float64(d.rows))
	d.note("Peak anonymous memory in the flood, MB", peak())
}
