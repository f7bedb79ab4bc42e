// Package life runs every feature of fold at once, on three nats-servers and ten nodes, through the events of a fleet's life.
// Package judge then checks the guarantees.
//
// The nodes and the trials are this program again, so its main function must call node.Main and trial.Main first.
//
// The nodes use every feature of the root package, with the roles of "fold permissions", in a small account. One node
// has InMemory and AllowEmptyStart. It takes part in every event that needs no directory. Each bucket has a row that
// is rewritten several times a second. Two begin with old delete markers, 2,500 in all, which one event compacts.
//
//	make life SEED=3 TIME=10m
//
// A lane is a sequence of events, such as killing a server or damaging a store. Lanes run concurrently. lanes in
// plan.go lists the events, one function each.
//
// A trial is an event that needs an exact order of steps, or a bucket that the fleet does not use. It gets its own
// process and single server. The trials are in package trial, and their expectations in judge/trials.go.
//
// Each process records its calls, and what it reads right after them. Package judge checks those records against the
// guarantees, and shares no code with the product. The run fails if a check has found nothing to examine. Within a
// minute of the last event, the whole fleet must also have recovered unaided.
//
// TestEveryGuaranteeIsChecked fails if a guarantee has neither a check in the judge nor a named test elsewhere.
//
// # Planted faults
//
//	make life-mutants ONLY=lease,trim
//
// A mutant is a fault planted in the product, and listed in internal/proof/life/mutants/list.go. An entry names a
// place in a file, the statements to add there, an event, and the specific check that must then fail.
//
// "make test-long" checks that each guarantee has a mutant, and that each place still exists. If you move such code,
// change the entry and run that mutant.
package life

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// Options configure a life.
type Options struct {
	// Seed decides the events and the calls, but not their timing.
	Seed uint64
	// Time is how long new events begin. Each event happens at least once, even if it is 0.
	Time time.Duration
	// Settle is how long the world may take to be well after the last event; default a minute.
	Settle time.Duration
	// Small runs four nodes instead of ten, and no idle consumers.
	Small bool
	// Progress gets a line for each event, if it is not nil.
	Progress io.Writer
	// Fold is the path of the fold command. By default it is built.
	Fold string
}

// Run plays one life in a temporary folder, which it keeps if the life has failed. The working directory must be within
// the module, since Run builds the fold command.
func Run(ctx context.Context, o Options) (*Report, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	w, err := newWorld(o, fail)
	if err != nil {
		return nil, err
	}
	report := &Report{Options: w.Options, Dir: w.dir}

	report.Err = w.start(ctx)
	var buckets judge.Buckets
	if report.Err == nil {
		buckets, report.Err = w.live(ctx, report)
	}
	report.Err = errors.Join(cmp.Or(context.Cause(ctx), report.Err), w.stop())

	if buckets != nil {
		records, err := record.ReadAll(filepath.Join(w.dir, recordsDir))
		if err != nil {
			return nil, err
		}
		report.Results = judge.History(records, buckets)
	}
	if report.Failed() {
		return report, nil
	}
	return report, os.RemoveAll(w.dir)
}

// live plays the events and lets the world settle. It returns what the buckets hold in the end.
func (w *world) live(ctx context.Context, report *Report) (buckets judge.Buckets, err error) {
	watching, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	w.startWatchers(watching)

	busy, rest := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { w.keepKeysBusy(busy, rand.New(rand.NewPCG(w.Seed, uint64(len(lanes))))) })
	w.play(ctx)
	rest()
	wg.Wait()

	if ctx.Err() == nil {
		w.logf("the last event is over")
		began := time.Now()
		report.Unsettled, err = w.settle(ctx)
		report.SettledAfter = time.Since(began)
	}

	// The records of a life that was cut short are worth judging too. Its nodes still write, so they must end first.
	if ctx.Err() != nil || err != nil {
		w.killNodes()
	}
	reading, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.Settle)
	defer cancel()
	readErr := await(reading, "the rows of the buckets", func(ctx context.Context) (err error) {
		buckets, err = judge.ReadBuckets(ctx, w.js)
		return err
	})
	return buckets, errors.Join(err, readErr)
}
