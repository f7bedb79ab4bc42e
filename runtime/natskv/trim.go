package natskv

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/runtime/kv"
)

// Trimmer is for the cleaners of sessions, which remove delete markers with it.
func (b *Bucket) Trimmer() trim.Log { return trimmer{b} }

type trimmer struct{ b *Bucket }

// copies returns the bucket, and before it the origin if it is a mirror. A mirror does not copy purges.
func (t trimmer) copies(ctx context.Context) ([]*Bucket, error) {
	origin, err := t.b.writeTarget(ctx)
	return slices.Compact([]*Bucket{origin, t.b}), err
}

func (t trimmer) State(ctx context.Context) (state trim.Bucket, err error) {
	ctx, cancel := t.b.deadline(ctx)
	defer cancel()
	copies, err := t.copies(ctx)
	if err != nil {
		return state, err
	}
	for _, b := range copies {
		info, err := b.api.streamInfo(ctx, b.stream)
		if err != nil {
			return state, asBucketError(b.name, err)
		}
		c, s := &info.Config, &info.State
		state.Last = max(state.Last, s.LastSeq)
		state.Nodes = max(state.Nodes, s.Consumers)
		state.Limited = state.Limited || c.MaxBytes > 0 || c.MaxMsgs > 0
		state.Used = max(state.Used, usedShare(s.Bytes, c.MaxBytes), usedShare(s.Msgs, c.MaxMsgs))
		state.Evicts = state.Evicts || b.retention(info).EvictsCurrentValues
		state.Sealed = state.Sealed || c.DenyPurge
	}
	return state, nil
}

// usedShare returns 0 if there is no limit.
func usedShare(used uint64, limit int64) float64 {
	if limit <= 0 {
		return 0
	}
	return float64(used) / float64(limit)
}

func (t trimmer) Remove(ctx context.Context, key string, seen trim.Message) error {
	if kv.WritableKey(key) != nil { // another client's key with a wildcard would purge other keys
		return nil
	}
	ctx, cancel := t.b.deadline(ctx)
	defer cancel()
	copies, err := t.copies(ctx)
	if err != nil {
		return err
	}
	for _, b := range copies {
		reconnects := b.api.nc.Stats().Reconnects
		last, _, err := b.entry(ctx, key)
		if err != nil {
			return err
		}
		below, ok := trim.Below(seen, trim.MessageOf(&last.Update))
		if !ok {
			continue
		}
		if err := b.purgeKey(ctx, key, below, reconnects); err != nil {
			return asBucketError(b.name, err)
		}
	}
	return nil
}

// purgeKey removes the key's messages below a revision. reconnects is the connection's count from before the key was read.
//
// A purge takes no condition, and a late one could reach a re-created bucket. So it is sent once, and only on the connection
// of the read. A client that is reconnecting would hold it back for the whole outage.
func (b *Bucket) purgeKey(ctx context.Context, key string, below, reconnects uint64) error {
	if !b.api.nc.IsConnected() || b.api.nc.Stats().Reconnects != reconnects {
		return nats.ErrDisconnected
	}
	_, err := b.api.send(ctx, "STREAM.PURGE."+b.stream, map[string]any{"filter": b.prefix + key, "seq": below}, nil)
	return err
}

// Mark needs no fence, since it changes no row.
func (t trimmer) Mark(ctx context.Context, key string) error {
	ctx, cancel := t.b.deadline(ctx)
	defer cancel()
	op, header := deleteHeader(false)
	b, err := t.b.admit(ctx, key, kv.PutOptions{})
	if err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	_, err = b.writeAt(ctx, op, key, nil, header, expectAt(key, kv.Version{}), 0)
	if errors.Is(err, kv.ErrConflict) {
		return nil
	}
	return err
}

func (trimmer) IsFull(err error) bool { return isFull(err) }
