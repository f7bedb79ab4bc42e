package natskv

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// A fenced compare-and-set must check two subjects, but a message can check only one. On an unreplicated stream it
// replaces the fence check with an expected last stream sequence: that of this process's previous write under the same
// record. That takes one message, and succeeds unless another client writes in between. On a replicated stream, or
// after a few misses, it is sent as a batch of two messages.

// followTries is the number of misses after which the stream counts as contended and the write becomes a batch.
const followTries = 3

// recordTail records that a write under the record at revision fence was stored at seq.
func (b *Bucket) recordTail(fence, seq uint64) {
	if fence == 0 || fence == noRecord {
		return
	}
	next := &protocol.FenceTail{Fence: fence, Tail: seq}
	for {
		now := b.tail.Load()
		if now != nil && (now.Fence > fence || now.Fence == fence && now.Tail >= seq) {
			return
		}
		if b.tail.CompareAndSwap(now, next) {
			return
		}
	}
}

// writeFencedCAS writes on condition of both the key's revision and the fence record.
func (b *Bucket) writeFencedCAS(ctx context.Context, name string, op kv.BatchOp, fence uint64) (kv.Version, error) {
	bounded, cancel := b.deadline(ctx)
	defer cancel()
	b, err := b.admit(bounded, op.Key, op.Put)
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
	if b.recentSettings() == nil { // the bucket may have gained or lost replicas
		if _, err := b.readSettings(ctx); err != nil {
			return kv.Version{}, false, fmt.Errorf("%s: nothing stored: %w", name, err)
		}
	}
	if !b.unreplicated() {
		return kv.Version{}, true, nil
	}
	decide := preconditionOf(&op)
	expect, err := decide(expectAny, nil)
	if err != nil {
		return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
	}
	for attempt := range followTries {
		tail, err := b.fencedTail(ctx, fence, attempt > 0)
		if err == nil && attempt > 0 { // the fence is current, so this key or another was written
			expect, err = b.recheckKey(ctx, op.Key, decide, expect)
		}
		if err != nil {
			return kv.Version{}, false, fmt.Errorf("%s: %w", name, err)
		}
		h := opHeader(&op)
		h[headerExpectedSeq] = []string{strconv.FormatUint(expect, 10)}
		h[headerExpectedLast] = []string{strconv.FormatUint(tail, 10)}
		seq, err := b.publish(ctx, name, op.Key, op.Value, h)
		switch {
		case err == nil:
			b.recordTail(fence, seq)
			return kv.Revision(seq), false, nil
		case leaderless(err): // the proof of the next attempt waits for the stream
		case apiCode(err) != codeWrongLastSeq && apiCode(err) != codeWrongLastSeqConstant:
			return kv.Version{}, false, b.writeRefused(name, op.Key, err)
		}
	}
	return kv.Version{}, true, nil
}

// fencedTail returns the revision of the latest known write under the fence record, which is the log's last if there
// was no write since. If none is known or fresh is set, it writes a check key.
func (b *Bucket) fencedTail(ctx context.Context, fence uint64, fresh bool) (uint64, error) {
	if t := b.tail.Load(); !fresh && t != nil && protocol.FenceFollows(*t, fence) {
		return t.Tail, nil
	}
	v, err := b.proveAt(ctx, fence)
	if err != nil {
		return 0, err
	}
	if t := (protocol.FenceTail{Fence: fence, Tail: v.Seq()}); !protocol.FenceFollows(t, fence) {
		return 0, fmt.Errorf("a write under fence record %d was stored at %d: %w", fence, v.Seq(), kv.ErrFenceRecord)
	}
	return v.Seq(), nil
}

// proveAt is ProveFence for an open bucket. A lost reply is not reported as an unknown outcome, since the caller's
// write was not sent.
func (b *Bucket) proveAt(ctx context.Context, fence uint64) (kv.Version, error) {
	v, err := b.writeCheck(ctx, "prove fence", proofValue, nil, fence)
	var lost *OutcomeUnknownError
	if errors.As(err, &lost) {
		return v, fmt.Errorf("nothing stored: %w", asBucketError(b.name, lost.Err))
	}
	return v, err
}
