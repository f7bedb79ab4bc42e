package main

import (
	"time"

	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime/repair"
)

// This file measures the work that follows a restart. A node audits its rows some seconds after it has caught up, and
// again every ten minutes while keys are overwritten.

// shortAuditEvery replaces those ten minutes. A node lengthens it to 50 s for a million rows.
const shortAuditEvery = 10 * time.Second

// cost is what the program and the server have used. The times are in seconds.
type cost struct{ program, server, messages float64 }

// plus returns c with a multiple of other added.
func (c cost) plus(times float64, other cost) cost {
	return cost{c.program + times*other.program, c.server + times*other.server, c.messages + times*other.messages}
}

// since returns what has been used after an earlier result of since(cost{}).
func (d *day) since(before cost) cost {
	_, messages := d.stats()
	return cost{d.process.CPU().Seconds(), d.server.CPU().Seconds(), messages}.plus(-1, before)
}

func (d *day) noteCost(what string, c cost) {
	d.note(what+": CPU with the server's, s", c.program+c.server)
	d.note(what+": the server's part, s", c.server)
	d.note(what+": NATS messages", c.messages)
}

// awaitAudit waits until the program has applied and audited a revision, and is quiet.
func (d *day) awaitAudit(revision uint64) {
	d.process.Ask(script.Await, revision)
	if d.ours {
		d.process.Ask(script.AwaitAudit, revision)
	}
	d.process.AwaitQuiet()
}

// wholeRestart misses updates, of which one is overwritten. The gap that it leaves calls for an audit.
func (d *day) wholeRestart() {
	d.process.Stop()
	d.readLog()
	d.follows = false
	route := d.changedRoute()
	for range d.missed() - 2 {
		d.bucket.PutRoute(d.changedRoute())
	}
	d.bucket.PutRoute(route)
	d.bucket.PutRoute(route)
	head := d.bucket.Flush()
	d.server.AwaitQuiet()

	before := cost{server: d.server.CPU().Seconds()}
	d.start()
	d.process.Line()
	d.awaitAudit(head)
	d.noteCost("Restart with "+rig.Whole(d.missed())+" missed updates, until quiet", d.since(before))
}

// busyHour sends the updates of one interval between audits, at one a second, but leaves out the pauses. It adds the
// cost of idling for those, and counts six such intervals. The server's part includes storing the updates.
func (d *day) busyHour() {
	const idleFor = 30 * time.Second
	before := d.since(cost{})
	time.Sleep(idleFor)
	idleHour := cost{}.plus(float64(time.Hour/idleFor), d.since(before))
	d.noteCost("An idle hour", idleHour)

	before, began := d.since(cost{}), time.Now()
	var head uint64
	for range int(repair.DefaultAuditEvery / time.Second) {
		d.bucket.PutRoute(d.changedRoute())
		head = d.bucket.Flush()
		d.process.Ask(script.Await, head)
	}
	d.awaitAudit(head)
	work := d.since(before).plus(-time.Since(began).Hours(), idleHour)
	d.noteCost("An hour with an update each second", idleHour.plus(float64(time.Hour/repair.DefaultAuditEvery), work))
}
