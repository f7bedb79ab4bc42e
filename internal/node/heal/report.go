package heal

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// step is a step of getting an artifact. Each fails and recovers by itself.
type step int

const (
	listing step = iota
	fetching
	awaiting
	takingTurn
	steps
)

// downloadReport passes the failures of the steps to the fold. The first ones can occur before there is a fold.
type downloadReport struct {
	mu sync.Mutex
	to []*failure.Reporter // by step; nil until there is a fold
	// noted is notified after each failure.
	noted  task.Signal
	failed [steps]error
	live   bool
}

func (d *downloadReport) attach(g *task.Group) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.to = nil // those of a fold whose start was repeated
	for s, err := range d.failed {
		r := g.Failures.Reporter(failure.Download)
		r.Rank = s // the failure of an earlier step may be the cause of the others
		r.Report(err)
		d.to = append(d.to, r)
	}
}

// follow ends the failures of a fold that needs no artifact any more. It repeats the others when the fold becomes live, since
// a fold without a watch ignores some.
func (d *downloadReport) follow(live bool, pending kv.AuditReason) {
	switch {
	case live && pending == 0:
		d.note(nil, listing, fetching, awaiting)
	case live && pending&kv.AuditListing == 0:
		d.note(nil, awaiting)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if live && !d.live {
		for s, r := range d.to {
			r.Report(d.failed[s])
		}
	}
	d.live = live
}

// note records the result of an attempt at some steps.
func (d *downloadReport) note(err error, some ...step) {
	if errors.Is(err, context.Canceled) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range some {
		d.failed[s] = err
		if d.to != nil {
			d.to[s].Report(err)
		}
	}
	if err != nil {
		d.noted.Notify()
	}
}

func (d *downloadReport) failing(s step) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failed[s] != nil
}

// noExportError means that a node has stopped waiting for its peers.
type noExportError struct{ bucket string }

func (noExportError) Error() string {
	return "the peers were asked for an artifact and have published none, so this node may lack evicted rows"
}

func (e noExportError) Hint() string {
	return fmt.Sprintf("this node gets the rows once a peer has exported an artifact; "+
		"see the status of a peer for the reason, and run `fold bucket check %s`", e.bucket)
}
