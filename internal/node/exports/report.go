package exports

import (
	"context"
	"errors"
	"sync"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
)

// step is a step of getting an artifact. Each fails and recovers by itself.
type step int

const (
	listing step = iota
	fetching
	takingTurn
	steps
)

// downloadReport passes the failures of the steps to the fold. The first ones can occur before there is a fold.
type downloadReport struct {
	mu     sync.Mutex
	to     []*failure.Reporter // by step; nil until there is a fold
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

// follow ends the failures of a fold that lacks no rows any more. It repeats the others when the fold becomes live,
// since a fold without a watch ignores some. It reports whether the fold has just become live.
func (d *downloadReport) follow(live, hasDoubt bool) (becameLive bool) {
	if live && !hasDoubt {
		d.note(nil, listing, fetching)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	becameLive, d.live = live && !d.live, live
	if becameLive {
		for s, r := range d.to {
			r.Report(d.failed[s])
		}
	}
	return becameLive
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
}

func (d *downloadReport) failing(s step) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failed[s] != nil
}
