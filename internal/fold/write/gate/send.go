package gate

import (
	"context"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the last step of a write, and the entries for the parts of a plan.

// Fenced calls send with the revision of the fence record to expect, or 0 for none. It may call it again if nothing was
// stored. bucket.FencedWriter has the rule.
type Fenced = func(ctx context.Context, send func(ctx context.Context, fence uint64) error) error

// Token is implemented by the result of package runtime's WithFencingToken.
type Token interface{ Fenced(kv.Bucket) Fenced }

// sendOps stores operations with their final conditions, and does not change them.
type sendOps func(ctx context.Context, ops []kv.BatchOp) (last kv.Version, _ error)

// sender returns a function that sends operations under the fence, in the form of w. For a batch, the bucket must be a
// kv.Batcher.
func (g *Gate) sender(w *Write) sendOps {
	return func(ctx context.Context, ops []kv.BatchOp) (last kv.Version, err error) {
		err = g.Fenced(ctx, func(ctx context.Context, fence uint64) (err error) {
			if !w.IsBatch {
				last, err = bucket.Publish(ctx, g.Bucket, ops[0], fence)
				return err
			}
			batch := kv.Batch{Ops: ops, Match: w.Match, Fence: fence, Checks: w.Checks}
			last, err = g.Bucket.(kv.Batcher).WriteBatch(ctx, batch)
			return err
		})
		return last, err
	}
}

// Send stores an admitted operation.
func (g Gate) Send(ctx context.Context, op kv.BatchOp) (kv.Version, error) {
	return (&keptWrite{Gate: &g, ops: []kv.BatchOp{op}}).run(ctx, g.sender(&Write{}))
}

// SendBatch stores admitted operations atomically.
func (g Gate) SendBatch(ctx context.Context, ops []kv.BatchOp) (last kv.Version, _ error) {
	return (&keptWrite{Gate: &g, ops: ops}).run(ctx, g.sender(&Write{IsBatch: true}))
}

// Pipeline sends each of some admitted operations once. It returns bulk.ErrNeedsBatch if the bucket is fenced, since a
// message can't check both its key and the fence.
func (g Gate) Pipeline(ctx context.Context, to bulk.Log, ops []kv.BatchOp) (answers []bulk.Answer, _ error) {
	send := func(ctx context.Context, ops []kv.BatchOp) (_ kv.Version, err error) {
		answers, err = to.Pipeline(ctx, ops)
		return kv.Version{}, err
	}
	err := g.Fenced(ctx, func(ctx context.Context, fence uint64) error {
		if fence != 0 {
			return bulk.ErrNeedsBatch
		}
		_, err := (&keptWrite{Gate: &g, ops: ops, isSentOnce: true}).run(ctx, send)
		return err
	})
	return answers, err
}
