package bucket

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
)

// Publish writes one operation. fence is kv.PutOptions.Fence.
func Publish(ctx context.Context, b kv.Writer, op kv.BatchOp, fence uint64) (kv.Version, error) {
	op.Put.Fence = fence
	switch op.Kind {
	case kv.BatchDelete:
		return b.Delete(ctx, op.Key, kv.DeleteOptions{At: op.At, Purge: op.Purge, Fence: fence})
	case kv.BatchCreate:
		return b.Create(ctx, op.Key, op.Value, op.Put)
	case kv.BatchUpdate:
		return b.Update(ctx, op.Key, op.Value, op.At, op.Put)
	}
	return b.Put(ctx, op.Key, op.Value, op.Put)
}
