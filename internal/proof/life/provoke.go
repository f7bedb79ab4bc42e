package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// Events returns the names of the events.
func Events() (names []string) {
	for _, e := range slices.Concat(lanes...) {
		names = append(names, e.name)
	}
	return names
}

// Provoke repeats one event in a small world, and returns the first finding of the check with the claim. It is for a product
// with a planted fault. If there is no such finding within o.Time, it returns an error and keeps its folder.
func Provoke(ctx context.Context, o Options, name, claim string) (finding string, err error) {
	isNamed := func(e event) bool { return e.name == name }
	all := slices.Concat(lanes...)
	i := slices.IndexFunc(all, isNamed)
	if i < 0 {
		return "", fmt.Errorf("there is no event %q; there are %q", name, Events())
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	o.Small = true
	w, err := newWorld(o, fail)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(trialLane, isNamed) {
		w.sites = nil
	}
	if err = w.start(ctx); err == nil {
		finding, err = w.repeat(ctx, all[i], claim)
	}
	if err = errors.Join(err, w.stop()); err != nil {
		return "", fmt.Errorf("%w; the logs and records are in %s", err, w.dir)
	}
	return finding, os.RemoveAll(w.dir)
}

func (w *world) repeat(ctx context.Context, e event, claim string) (string, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer w.fail(nil)
	if w.sites != nil {
		wg.Go(func() { w.keepKeysBusy(ctx, rand.New(rand.NewPCG(w.Seed, 1))) })
		w.startWatchers(ctx)
	}
	wg.Go(func() {
		err := w.playLane(ctx, []event{e}, rand.New(rand.NewPCG(w.Seed, 0)), time.Now().Add(w.Time))
		w.fail(cmp.Or(err, errors.New("the time is up")))
	})
	var before []string
	for {
		over := sleep(ctx, time.Second) != nil
		findings, err := w.findings(context.WithoutCancel(ctx), claim)
		for _, finding := range findings {
			if over || slices.Contains(before, finding) { // at first, the record that excuses it may still be on its way
				return finding, nil
			}
		}
		if over {
			return "", fmt.Errorf("the check %q has no finding: %w", claim, errors.Join(context.Cause(ctx), err))
		}
		before = findings
	}
}

// findings judges one claim by the records so far.
func (w *world) findings(ctx context.Context, claim string) ([]string, error) {
	records, err := record.ReadAll(filepath.Join(w.dir, recordsDir))
	if err != nil {
		return nil, err
	}
	var buckets judge.Buckets
	if w.sites != nil {
		ctx, cancel := context.WithTimeout(ctx, tryTimeout)
		defer cancel()
		if buckets, err = judge.ReadBuckets(ctx, w.js); err != nil {
			return nil, err
		}
	}
	for _, result := range judge.History(records, buckets) {
		if result.Claim == claim {
			return result.Findings, nil
		}
	}
	return nil, errors.New("the judge has no such check")
}
