package sidebucket

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
)

const (
	// A node checks its side buckets every checkEvery. In a large fleet it checks less often, so that all nodes together
	// make one check for each checkShare. While it reports a finding, failingShare applies, so that the report ends soon.
	checkEvery, checkShare, failingShare = 10 * time.Second, time.Second, 50 * time.Millisecond
)

// Keep adds a task that maintains side buckets. Its failures match ErrSettings. It creates no bucket, and leaves other failures
// to the code that uses one.
func (s *Set) Keep(g *task.Group, kinds ...Kind) {
	k := keeper{Set: s, tasks: g, kept: make([]kept, len(kinds))}
	for i, kind := range kinds {
		k.kept[i].kind = kind
	}
	g.Add(task.Task{
		Name: "keep side buckets", Part: failure.Settings, Spread: task.Pace{Least: time.Second},
		Every: task.Pace{Least: checkEvery, Share: checkShare}, Retry: task.Pace{Least: checkEvery, Share: failingShare},
		Do: func(ctx context.Context) (task.Next, error) {
			err := k.check(ctx, time.Now())
			return task.Next{Spread: k.skipped}, err
		},
	})
}

// keeper is the state of Keep.
type keeper struct {
	*Set
	kept  []kept
	tasks *task.Group
	// counted is true once a check has counted the nodes.
	counted bool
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
		k.tasks.Fleet.Saw(data.State.Consumers)
		// The nodes of a large fleet start together. Their first checks are spread over a whole interval.
		k.skipped = !k.counted && k.tasks.Stretch(task.Pace{Share: checkShare}) > checkEvery
		k.counted = true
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
		b.problem, b.readAfter = nil, now.Add(task.DeniedPause)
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
			b.updateAfter = now.Add(task.DeniedPause)
		}
	}
	b.problem = k.serious(left)
}
