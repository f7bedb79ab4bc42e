package life

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// settle stops the nodes' writes, and looks at the world until nothing is wrong or the time is up. It gives no command
// that could mend anything. It returns what was wrong at the last look.
func (w *world) settle(ctx context.Context) (faults []string, err error) {
	deadline := time.Now().Add(w.Settle)
	for _, n := range w.nodes {
		if err := await(ctx, "a quiet node", func(ctx context.Context) error { return n.ask(ctx, "/quiet", new(bool)) }); err != nil {
			return nil, err
		}
	}
	for {
		late := time.Now().After(deadline)
		ending, err := w.ending(ctx)
		faults = ending.Faults()
		if err != nil {
			faults = []string{err.Error()}
		}
		if len(faults) == 0 || late {
			return faults, nil
		}
		w.logf("not settled: %s (1 of %d)", faults[0], len(faults))
		if err := sleep(ctx, 2*time.Second); err != nil {
			return nil, err
		}
	}
}

// ending gathers the state of the world. The leader's write comes first, so that the nodes have it when they are read.
func (w *world) ending(ctx context.Context) (e judge.Ending, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.Settle/2)
	defer cancel()
	for _, n := range w.nodes {
		var leads bool
		if err := n.ask(ctx, "/order", &leads); err != nil {
			return e, err
		}
		if leads {
			e.Leaders = append(e.Leaders, n.name())
		}
	}
	e.Fleets = map[string][]judge.Member{}
	for _, bucket := range record.Fleets {
		if e.Fleets[bucket], err = w.top(ctx, bucket); err != nil {
			return e, err
		}
	}
	if e.Buckets, err = judge.ReadBuckets(ctx, w.js); err != nil {
		return e, err
	}
	e.Watched = w.edgeWatcher.all()
	e.Nodes = make([]record.State, len(w.nodes))
	for i, n := range w.nodes {
		if err := n.ask(ctx, "/state", &e.Nodes[i]); err != nil {
			return e, err
		}
	}
	return e, nil
}

func (w *world) top(ctx context.Context, bucket string) ([]judge.Member, error) {
	out, err := w.fold(ctx, operator, "top", "--json", "--bucket", bucket)
	if err != nil {
		return nil, err
	}
	var frame struct{ Nodes []judge.Member }
	if err := json.Unmarshal(out, &frame); err != nil {
		return nil, fmt.Errorf("read the output of fold top: %w", err)
	}
	return frame.Nodes, nil
}
