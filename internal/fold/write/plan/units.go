package plan

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
)

// UnitLimit returns the most changes that a unit can have in a bucket.
func UnitLimit(ctx context.Context, b kv.Bucket, log kv.LogInfo) (int, error) {
	p := &Plan{has: capability.OfBucket(b), Log: log}
	limit, err := p.maxOps(ctx)
	return max(limit, 1), err
}

// stage is the position of a change among the single puts, the units and the single deletes. They are sent in that
// order, and in separate parts.
func (c *Change) stage() int {
	switch {
	case c.Unit != 0:
		return 1
	case !MaySend(c.Kind, true):
		return 2
	}
	return 0
}

// byStage also keeps the changes of each unit together.
func byStage(a, b *Change) int {
	return cmp.Or(cmp.Compare(a.stage(), b.stage()), cmp.Compare(a.Unit, b.Unit))
}

// unitsOf yields the changes of each unit in a part.
func unitsOf(part []*Change) iter.Seq[[]*Change] {
	return func(yield func([]*Change) bool) {
		for len(part) > 0 {
			n := 1
			for n < len(part) && part[n].Unit == part[0].Unit {
				n++
			}
			if part[0].Unit != 0 && !yield(part[:n]) {
				return
			}
			part = part[n:]
		}
	}
}

// sendUnits sends each unit as a batch. A conflict in one does not hold up the others.
func (w *writer) sendUnits(ctx context.Context, part []*Change) (err error) {
	for unit := range unitsOf(part) {
		failure := w.sendBatch(ctx, unit)
		if failure != nil && !errors.Is(failure, kv.ErrConflict) {
			return failure
		}
		err = cmp.Or(err, failure)
	}
	return err
}

// holdUnits gives up the other changes of each unit that has a conflict.
func holdUnits(part []*Change) {
	for unit := range unitsOf(part) {
		if !slices.ContainsFunc(unit, func(c *Change) bool { return c.State == Conflict }) {
			continue
		}
		for _, other := range unsettled(unit) {
			other.State, other.Held = Conflict, true
		}
	}
}
