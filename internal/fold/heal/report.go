package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/typedfold/fold/internal/fold/sidestate"
	fold "github.com/typedfold/fold/runtime"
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
	mu     sync.Mutex
	fold   *fold.Fold
	failed [steps]error
	live   bool
}

func (d *downloadReport) attach(f *fold.Fold) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fold = f
	f.ReportSide(sidestate.Download, cmp.Or(d.failed[:]...))
}

// follow ends the failures of a fold that needs no artifact any more. It repeats the others when the fold becomes live, since
// a fold without a watch ignores some.
func (d *downloadReport) follow(s fold.Status) {
	live := s.State == fold.StateLive
	switch {
	case live && s.Owed == "":
		d.note(nil, listing, fetching, awaiting)
	case live && !strings.Contains(s.Owed, kv.AuditListing.String()):
		d.note(nil, awaiting)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if live && !d.live {
		d.fold.ReportSide(sidestate.Download, cmp.Or(d.failed[:]...))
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
	changed := err != nil
	for _, s := range some {
		changed = changed || d.failed[s] != nil
		d.failed[s] = err
	}
	if changed && d.fold != nil {
		d.fold.ReportSide(sidestate.Download, cmp.Or(d.failed[:]...))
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
		"see `fold status` on a peer for the reason, and run `fold bucket check %s`", e.bucket)
}
