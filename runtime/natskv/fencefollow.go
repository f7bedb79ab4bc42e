package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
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
	slot := b.tail.conditional.For(1)
	defer slot.Finish(bounded)
	v, again, err := b.writeAtTail(bounded, name, op, fence, slot)
	if !again {
		return v, err
	}
	v, err = b.writeBatch(ctx, kv.Batch{Ops: []kv.BatchOp{op}, Fence: fence}, nil)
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
func (b *Bucket) writeAtTail(
	ctx context.Context, name string, op kv.BatchOp, fence uint64, slot *bucket.Slot,
) (_ kv.Version, again bool, _ error) {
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
	s := tailWrite{&singleWrite{b: b, value: op.Value, header: b.opHeader(&op), decide: preconditionOf(&op)}, fence}
	var err error
	if s.expect, err = s.decide(expectAny, nil); err != nil {
		return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
	}

	c := &call{retries: retries{op: name, key: op.Key}, began: time.Now(), write: bucket.Write{OwnKey: true}}
	c.addShortID(b, jsclient.MessageSize(s.header, s.value))
	c.useClaims(b, bucket.ClaimsOf(ctx, op), op.Key)
	c.guard(b, op)

	// A write that does not know the tail keeps its slot during the proof. So a backlog waits for a few proofs.
	defer slot.Release()
	missed := false
	for attempt := range followTries {
		var conflict error
		if missed { // this key or another was written
			slot.Release()
			s.expect, conflict = b.recheckKey(ctx, op.Key, s.decide, s.expect)
		}
		if attempt > 0 { // the proof finds the tail, and keeps a writer that is locked out from getting a conflict
			_, err := b.proveAt(ctx, fence)
			if err = cmp.Or(err, conflict); err != nil {
				return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
			}
		}
		seq, err := s.publish(ctx, c, slot)
		if c.hasShortID && lacksRoom(err) {
			c.dropID(s.header)
			seq, err = s.publish(ctx, c, slot)
		}
		missed = missesTail(err)
		switch {
		case err == nil:
			return kv.Revision(seq), false, nil
		case missed, errors.Is(err, errTailUnknown):
		case leaderless(err): // the proof of the next attempt waits for the stream
		case errors.Is(err, kv.ErrOutcomeUnknown) && replyIsLost(err):
			slot.Release()
			c.lost, c.failure = err, err
			v, err := b.complete(ctx, c, s, c.step(bucket.Lost{Expected: s.expect}))
			return v, false, err
		default:
			return kv.Version{}, false, b.writeRefused(name, op.Key, err)
		}
	}
	return kv.Version{}, true, nil
}

// tailWrite is a conditional write that checks the record at revision fence by the stream's last revision.
type tailWrite struct {
	*singleWrite
	fence uint64
}

func (s tailWrite) publish(ctx context.Context, c *call, slot *bucket.Slot) (uint64, error) {
	h := fenceCheck{}.header(s.b, c.identify(s.header), s.expect)
	return s.b.publishAtTail(ctx, c, s.b.message(c.key, s.value, h), s.fence, slot)
}

// attempt repeats a write whose reply is lost. Its condition on its own key refuses a second copy, as without a fence.
func (s tailWrite) attempt(ctx context.Context, c *call) (seq uint64, r bucket.Refused, err error) {
	if !s.b.stream.Unreplicated() { // several replicas can't check a fence in this way
		return 0, r, kvstream.ErrLeaderChanged
	}
	if _, err := s.b.proveAt(ctx, s.fence); err != nil {
		return 0, r, fmt.Errorf("%s: %w", c.op, err)
	}

	slot := s.b.tail.conditional.For(1)
	defer slot.Finish(ctx)
	if seq, err = s.publish(ctx, c, slot); err == nil {
		return seq, r, nil
	}

	r = refusalOf(err, fenceCheck{}, s.expect)
	r.Named = 0 // it may be the stream's revision rather than the key's
	switch {
	case missesTail(err):
		r.Cause = bucket.Mismatch
	case errors.Is(err, errTailUnknown), leaderless(err):
		r.Cause = bucket.Passing
	default:
		err = s.b.writeRefused(c.op, c.key, err)
	}
	return 0, r, err
}

// missesTail reports whether a message was refused because its key or the stream had another last revision.
func missesTail(err error) bool {
	code := jsclient.Code(err)
	return code == jsclient.CodeWrongLastSeq || code == jsclient.CodeWrongLastSeqConstant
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
