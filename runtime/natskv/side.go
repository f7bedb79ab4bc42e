package natskv

import (
	"context"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
)

// rowTarget is writeTarget for operations on rows. After sidebucket.GuardRows, it refuses to store a value in a side bucket.
// Deletes pass, so that rows can be removed from one.
func (b *Bucket) rowTarget(ctx context.Context, ops ...kv.BatchOp) (*Bucket, error) {
	target, err := b.writeTarget(ctx)
	if err == nil {
		err = target.checkNotPromoted(ctx)
	}
	if err != nil {
		return nil, err
	}
	return target, b.guardRows(ctx, target, ops)
}

// guardRows returns an error if b may not store the operations in target, which must be open.
func (b *Bucket) guardRows(ctx context.Context, target *Bucket, ops []kv.BatchOp) error {
	if !sidebucket.GuardsRows(b) || target.checkNotSide(&target.stream.Settings.Load().Config) == nil {
		return nil
	}

	storesValue := func(op kv.BatchOp) bool { return op.Kind != kv.BatchDelete }
	if !slices.ContainsFunc(ops, storesValue) {
		return nil
	}
	return target.stream.Require(ctx, target.checkNotSide)
}

func (b *Bucket) checkNotSide(c *jetstream.StreamConfig) error {
	if use, isSide := sidebucket.UseOf(b.name, c.Description); isSide {
		return b.stream.Unsupported("write", "Description", use.Danger(), sidebucket.RowsHint)
	}
	return nil
}
