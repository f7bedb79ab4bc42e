package side

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// A node checks its side buckets every checkEvery. In a large fleet it checks less often, so that all nodes together
	// make one check for each checkShare. While it reports a finding, failingShare applies, so that the report ends soon.
	checkEvery, checkShare, failingShare = 10 * time.Second, time.Second, 50 * time.Millisecond
	// deniedPause is the time for which a node does not repeat a request that was denied. The server logs each denial.
	deniedPause = 10 * time.Minute
)

// Keep maintains side buckets until ctx ends. After each check it calls report with nil, or with an error that matches
// ErrSettings. It creates none, and leaves other failures to the code that uses the bucket.
func (s *Set) Keep(ctx context.Context, report func(error), kinds ...Kind) {
	k := keeper{Set: s, kept: make([]kept, len(kinds))}
	for i, kind := range kinds {
		k.kept[i].kind = kind
	}
	for pause := rand.N(time.Second); backoff.Sleep(ctx, pause) == nil; {
		err := k.check(ctx, time.Now())
		if ctx.Err() != nil {
			return
		}
		report(err)
		share := checkShare
		if err != nil {
			share = failingShare
		}
		pause = pace.Jitter(pace.Interval(checkEvery, share, k.nodes))
		if k.skipped {
			pause = rand.N(pause)
		}
	}
}

// keeper is the state of Keep.
type keeper struct {
	*Set
	kept []kept
	// nodes is the number of the data bucket's consumers, and 0 until that was read.
	nodes int
	// skipped is true if the last check only counted the nodes.
	skipped bool
}

// kept is the state of one side bucket.
type kept struct {
	kind Kind
	// problem is the result of the last check that had one.
	problem error
	// The node does not read or update the stream before these times.
	readAfter, updateAfter time.Time
}

// check returns the first problem of the side buckets.
func (k *keeper) check(ctx context.Context, now time.Time) (first error) {
	data, err := k.dataInfo(ctx)
	if errors.Is(err, ErrNoData) {
		return nil
	}
	if err == nil {
		nodes := max(data.State.Consumers, 1)
		// The nodes of a large fleet start together. Their first checks are spread over a whole interval.
		k.skipped = k.nodes == 0 && pace.Interval(checkEvery, checkShare, nodes) > checkEvery
		k.nodes = nodes
	}
	for i := range k.kept {
		b := &k.kept[i]
		if err == nil && !k.skipped && !now.Before(b.readAfter) {
			k.maintain(ctx, b, now)
		}
		if first == nil {
			first = b.problem
		}
	}
	return first
}

func (k *keeper) maintain(ctx context.Context, b *kept, now time.Time) {
	all, err := k.Check(ctx, b.kind)
	switch {
	case errors.Is(err, nats.ErrPermissionViolation):
		b.problem, b.readAfter = nil, now.Add(deniedPause)
		return
	case errors.Is(err, ErrMissing), errors.Is(err, ErrForeign):
		b.problem = nil
		return
	case err != nil:
		return
	}
	var left []unmended
	if now.Before(b.updateAfter) {
		for _, f := range all {
			left = append(left, unmended{Finding: f})
		}
	} else {
		left = k.mend(ctx, b.kind, all)
	}
	for _, u := range left {
		if errors.Is(u.cause, nats.ErrPermissionViolation) {
			b.updateAfter = now.Add(deniedPause)
		}
	}
	b.problem = k.serious(left)
}
