package gate

import (
	"context"
	"math"
	"slices"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// This file gives the nodes of a test what claims give those on NATS: of the writes that race for a value, one wins.
// Only a bucket in memory calls the verifier.

// checkedUpTo returns the revision up to which the node's indexes have each row that may be a duplicate. It must be
// called before they are read.
func (a *admission) checkedUpTo(ctx context.Context) uint64 {
	own, ok := a.Rows.(OwnRows)
	isPartial := func(q *Query) bool { return !a.follows(q.Indexes, q.Table.Schema.Prefix()) }
	if !ok || slices.ContainsFunc(a.queries, isPartial) {
		return 0
	}
	log, _ := own.Log()
	log.Last = 0 // so that it does not wait
	settled, _ := own.Settled(ctx, log)
	return settled
}

// sendVerified sends operations that have no claims. A writer without a node then checks nothing.
func (a *admission) sendVerified(ctx context.Context, send Send) (kv.Version, error) {
	if len(a.values) == 0 || a.Rows == nil {
		return send(ctx)
	}
	var refusal error
	last, err := send(bucket.WithVerifier(ctx, func(key string, b bucket.Locked) error {
		if _, isOwn := a.byKey[key]; !isOwn {
			return nil
		}
		refusal = a.verify(b)
		return refusal
	}))
	if refusal != nil {
		return last, refusal
	}
	return last, err
}

// verify refuses the first operation that takes a value from a row which the check may have missed.
func (a *admission) verify(b bucket.Locked) error {
	first, taken := math.MaxInt, map[string]int{} // positions in values
	for i := range a.values {
		v, op := &a.values[i], &a.ops[a.values[i].at]
		if !op.AllowsDuplicates && !slices.Contains(a.valuesKeptBy(op, b.Last(op.Key)), v.Value) {
			taken[v.Tuple] = i
		}
	}
	if len(taken) == 0 {
		return nil
	}

	var rival string
	for u := range b.After(a.checkedTo) {
		for _, q := range a.queries {
			if a.isRewritten(u.Key) || !q.Table.Schema.Accepts(u.Key) {
				continue
			}
			for _, v := range valuesOf(q.Indexes, u) {
				if i, isTaken := taken[v.Tuple]; isTaken && i < first {
					first, rival = i, u.Key
				}
			}
		}
	}
	if rival == "" {
		return nil
	}
	return a.refuse(a.values[first].at, &DuplicateError{Index: a.values[first].Index, rival: rival})
}
