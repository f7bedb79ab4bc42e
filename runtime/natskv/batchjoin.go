package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file spares the server batches. One of a single row is a plain write, and those that would wait for each other
// are joined, as internal/kv/bucket/lanes.go describes.

// writeInLane is writeBatch for a caller's batch.
func (b *Bucket) writeInLane(ctx context.Context, batch kv.Batch) (kv.Version, error) {
	keys := b.laneKeys(ctx, &batch)
	if len(keys) == 0 {
		return b.writeBatch(ctx, batch, nil)
	}

	version := b.stream.Settings.Load().Config.Metadata[jsclient.MetaVersion]
	isAlone := false
	last, err := b.lanes.Write(ctx, batch, bucket.Route{
		Keys: keys, MaxBatch: b.cfg.MaxBatch, NeedsEqualChecks: jsclient.MaySkipChecks(version),
		Patience: b.stream.Timeout,
		Send: func(ctx context.Context, j *bucket.Joined) (kv.Version, error) {
			if j == nil {
				isAlone = true
				return b.writeBatch(ctx, batch, nil)
			}
			ctx, err := b.renewFenceRead(ctx) // to start over would part the members
			if err != nil {
				return kv.Version{}, err
			}
			return b.writeBatch(ctx, j.Batch, j)
		},
	})
	if !isAlone && errors.Is(err, kv.ErrOutcomeUnknown) {
		cause := cmp.Or(ctx.Err(), context.DeadlineExceeded)
		if lost, ok := errors.AsType[*OutcomeUnknownError](err); ok { // it names another caller's key
			cause = lost.Err
		}
		err = outcomeUnknown(batch.Ops, cause)
	}
	return last, err
}

// laneKeys returns bucket.Route.Keys, or nil for a batch that goes alone.
func (b *Bucket) laneKeys(ctx context.Context, batch *kv.Batch) (keys []string) {
	s := b.stream.Settings.Load()
	switch {
	case s == nil, !bucket.MayJoin(batch), batch.Fence == noRecord, b.api.IsUrgent(ctx), b.isPlain(batch):
	case s.Config.Replicas > 1:
		for _, c := range batch.Checks {
			keys = append(keys, c.Key)
		}
	case s.Config.Storage == jetstream.FileStorage:
		keys = []string{""}
	}
	return keys
}

// isPlain reports whether a batch is sent as a single write. One message is atomic anyway, and one replica would create
// and sync files for it. The bucket must be open.
func (b *Bucket) isPlain(batch *kv.Batch) bool {
	isOneMessage := len(batch.Ops) == 1 && len(batch.Checks) == 0 && batch.Match == nil && batch.Fence == 0
	return isOneMessage && b.stream.Settings.Load().Config.Replicas <= 1
}

// writePlain is writeBatch for such a batch. Nodes still take its message for a batch.
func (b *Bucket) writePlain(ctx context.Context, op kv.BatchOp) (kv.Version, error) {
	h := nats.Header{kvstream.HeaderBatchPlace: {"1/1"}}
	if op.Loose {
		h[kvstream.HeaderBatchBound] = []string{"0"}
	}
	id := ""
	if !isConditional(&op) { // the write itself would not look for its message
		id = shortID()
		h[headerCallID] = []string{id}
	}

	version, err := b.writeWith(ctx, "its only write", op, h)
	switch {
	case id != "" && errors.Is(err, kv.ErrOutcomeUnknown):
		return b.lookUpPlain(ctx, op.Key, id, err)
	case errors.Is(err, kv.ErrOutcomeUnknown):
	case errors.Is(err, kv.ErrConflict):
		return version, &kv.BatchError{Key: op.Key, Err: errors.Unwrap(err)} // without the name of the write
	case errors.Is(err, bucket.ErrTooLarge), errors.Is(err, kv.ErrUnsupported):
		return version, &kv.BatchError{Key: op.Key, Err: err}
	}
	return version, err
}

// lookUpPlain is batchAttempt.lookUp for a message with an ID.
func (b *Bucket) lookUpPlain(ctx context.Context, key, id string, lost error) (kv.Version, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for range lookupReads {
		msg, _, err := b.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + key})
		if err == nil && kvstream.Header(msg.Headers(), headerCallID) == id {
			return kv.Revision(msg.Seq), nil
		}
		if backoff.Sleep(ctx, lookupPause) != nil {
			break
		}
	}
	return kv.Version{}, lost
}

// setPlace adds the headers that tell nodes where operation i belongs. i is negative for a message before them.
func (s *batchWrite) setPlace(h nats.Header, i, bound int) {
	if place, isShared := s.joined.PlaceOf(i); isShared {
		h[kvstream.HeaderJoinedPlace], bound = []string{fmt.Sprint(place.Number, "/", place.Of)}, place.Bound
	}
	switch {
	case i < 0:
	case s.batch.Ops[i].Loose:
		h[kvstream.HeaderBatchBound] = []string{"0"}
	case bound > 1:
		h[kvstream.HeaderBatchBound] = []string{strconv.Itoa(bound)}
	}
}
