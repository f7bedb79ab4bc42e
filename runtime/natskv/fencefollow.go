package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
)

// A fenced compare-and-set must check two subjects, but a message can check only one. On an unreplicated stream it
// replaces the fence check with an expected last revision of the stream; see tail. That takes one message, and succeeds
// unless another client writes in between. On a replicated stream, or after a few misses, it is sent as a batch of two
// messages.

// followTries is the number of misses after which the stream counts as contended and the write becomes a batch.
const followTries = 3

// writeFencedCAS writes on condition of both the key's revision and the fence record.
func (b *Bucket) writeFencedCAS(ctx context.Context, name string, op kv.BatchOp, fence uint64) (kv.Version, error) {
	bounded, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.admit(bounded, &op)
	if err != nil {
		return kv.Version{}, fmt.Errorf("%s: %w", name, err)
	}
	v, again, err := b.writeAtTail(bounded, name, op, fence)
	if !again {
		return v, err
	}
	v, err = b.writeBatch(ctx, kv.Batch{Ops: []kv.BatchOp{op}, Fence: fence})
	if err == nil {
		return v, nil
	}
	var of *kv.BatchError
	if errors.As(err, &of) {
		err = of.Err
	}
	return kv.Version{}, fmt.Errorf("%s: %w", name, err)
}

// writeAtTail tries the write with an expected last stream sequence. again is true if nothing was stored and no
// precondition is known to have failed.
func (b *Bucket) writeAtTail(ctx context.Context, name string, op kv.BatchOp, fence uint64) (_ kv.Version, again bool, _ error) {
	if fence == noRecord {
		return kv.Version{}, true, nil
	}
	if b.stream.RecentSettings() == nil { // the bucket may have gained or lost replicas
		if _, err := b.stream.ReadSettings(ctx); err != nil {
			return kv.Version{}, false, fmt.Errorf("%s: nothing stored: %w", name, err)
		}
	}
	if !b.stream.Unreplicated() {
		return kv.Version{}, true, nil
	}
	decide := preconditionOf(&op)
	expect, err := decide(expectAny, nil)
	if err != nil {
		return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
	}
	// A write that does not know the tail keeps its slot during the proof. So a backlog waits for a few proofs.
	slot := &tailSlot{tail: &b.tail}
	defer slot.release()
	missed := false
	for attempt := range followTries {
		var conflict error
		if missed { // this key or another was written
			slot.release()
			expect, conflict = b.recheckKey(ctx, op.Key, decide, expect)
		}
		if attempt > 0 { // the proof finds the tail, and keeps a writer that is locked out from getting a conflict
			_, err := b.proveAt(ctx, fence)
			if err = cmp.Or(err, conflict); err != nil {
				return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
			}
		}
		h := b.opHeader(&op)
		h[kvstream.HeaderExpectedSeq] = []string{strconv.FormatUint(expect, 10)}
		seq, err := b.publishAtTail(ctx, name, b.message(op.Key, op.Value, h), fence, slot)
		missed = jsclient.Code(err) == jsclient.CodeWrongLastSeq ||
			jsclient.Code(err) == jsclient.CodeWrongLastSeqConstant
		switch {
		case err == nil:
			return kv.Revision(seq), false, nil
		case missed, errors.Is(err, errTailUnknown):
		case leaderless(err): // the proof of the next attempt waits for the stream
		default:
			return kv.Version{}, false, b.writeRefused(name, op.Key, err)
		}
	}
	return kv.Version{}, true, nil
}

// recheckKey reads the key after a wrong-sequence error and evaluates the precondition again.
func (b *Bucket) recheckKey(ctx context.Context, key string, decide precondition, refused uint64) (uint64, error) {
	read, err := b.readKey(ctx, key)
	if err != nil {
		return refused, rereadError(key, err)
	}
	return b.decideOn(ctx, &read, decide, refused)
}

// proveAt is ProveFence for an open bucket. A lost reply is not reported as an unknown outcome, since the caller's
// write was not sent.
func (b *Bucket) proveAt(ctx context.Context, fence uint64) (kv.Version, error) {
	v, err := b.writeCheck(ctx, "prove fence", proofValue, nil, fence)
	var lost *OutcomeUnknownError
	if errors.As(err, &lost) {
		return v, fmt.Errorf("nothing stored: %w", jsclient.AsBucketError(b.name, lost.Err))
	}
	return v, err
}
