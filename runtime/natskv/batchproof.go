package natskv

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file finds out whether all of a batch is stored. A stream with one replica stores the messages of a committed batch one
// by one. It checks the storage limits of the account and of the server for each, so a batch that reaches a limit is stored in
// part:
//
//	message 1   a = 1        stored at revision 7
//	message 2   b = 500 kB   does not fit, and is skipped
//	message 3   c = 1        stored at revision 8
//
// Before 2.15, nats-server goes on like this, and acknowledges the whole batch if the last message fits. WriteBatch would
// report success although key b is missing. So on such a server the first message is read back. Three messages that end at
// revision 8 must begin at 6. This one is at 7, so the caller gets an *OutcomeUnknownError that wraps bucket.ErrPartOfBatch.
//
// nats-server 2.15 stops at the first message that does not fit, and replies only if that is the last one. A batch that gets no
// reply is looked up by its ID.
//
// From 2.15.4, the server checks the whole batch against the account's limit before it stores anything. It still checks
// its own limit for each message.

// Limits for the reads of a batch's messages.
const (
	lookupTimeout = 5 * time.Second
	lookupReads   = 5
	lookupPause   = 50 * time.Millisecond
)

// lookUp searches for the last message of a batch whose reply was lost, and returns its revision. Not finding it proves
// nothing, since it may have been overwritten or still be in flight. The error is then lost, or says that a part was found.
func (o *batchAttempt) lookUp(ctx context.Context, lost error) (last uint64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	end, overwritten := len(o.ops)-1, uint64(0)
	for range lookupReads {
		msg, err := o.lastOfKey(ctx, end)
		if err == nil && o.owns(msg, end) {
			return msg.Seq, nil
		}
		overwritten = msg.Seq
		if backoff.Sleep(ctx, lookupPause) != nil {
			return 0, lost
		}
	}
	if o.b.api.Reach.IsReplicated() { // replicas store a whole batch or none of it
		return 0, lost
	}
	if msg, err := o.lastOfKey(ctx, 0); err == nil && o.owns(msg, 0) && overwritten < msg.Seq {
		return 0, outcomeUnknown(o.ops, fmt.Errorf("%w: the first operation is stored, and the last was not found", bucket.ErrPartOfBatch))
	}
	return 0, lost
}

// mayHaveSplit reports whether a part of a batch may be stored, after a storage limit has refused its last message.
//
// The bucket's server reports its version in the stream's settings. The cached ones may be from before a downgrade, and
// new ones from after an upgrade. So both must rule it out.
func (b *Bucket) mayHaveSplit(ctx context.Context, s *batchWrite, refusal error) bool {
	before := b.stream.Settings.Load()
	after, err := b.stream.ReadSettings(ctx)
	switch {
	case err != nil:
		return true
	case !splitsBatches(&before.Config, refusal) && !splitsBatches(&after.Config, refusal):
		return false
	case len(s.batch.Ops)+len(s.batch.Checks) > 1:
		return true
	}
	// The only operation is refused. But if its fence check ends the stream, a server's restart completes the batch.
	check, _, err := b.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + kv.CheckKey(s.check.key)})
	return err != nil ||
		check.Seq >= after.State.LastSeq && bytes.Contains(check.Header, []byte(kvstream.HeaderBatchID))
}

// splitsBatches reports whether a stream checks the storage limit of refusal only while it stores a batch.
func splitsBatches(c *jetstream.StreamConfig, refusal error) bool {
	checkedFirst := jsclient.Code(refusal) == jsclient.CodeAccountFull &&
		jsclient.ChecksAccountFirst(c.Metadata[jsclient.MetaVersion])
	return c.Replicas <= 1 && !checkedFirst
}

// checkNoneSkipped confirms that the operations from index from on are stored, given the revision of the last. Nothing else is
// stored during a commit, so an operation at its expected revision proves all that follow it. One whose key was written again
// after the batch needs no proof.
func (o *batchAttempt) checkNoneSkipped(ctx context.Context, from int, last uint64) error {
	ctx, cancel := o.b.stream.Deadline(ctx)
	defer cancel()
	end := len(o.ops) - 1
	for i := from; i < end; i++ {
		msg, err := o.lastOfKey(ctx, i)
		switch {
		case err != nil:
			return outcomeUnknown(o.ops, fmt.Errorf("the server has acknowledged the batch, but its messages can't be read: %w", err))
		case msg.Seq > last:
		case o.owns(msg, i) && msg.Seq+uint64(end-i) == last:
			return nil
		default:
			return outcomeUnknown(o.ops, fmt.Errorf("%w: some of its messages were not found", bucket.ErrPartOfBatch))
		}
	}
	return nil
}

// lastOfKey returns the last message of an operation's key, which is zero if there is none.
func (o *batchAttempt) lastOfKey(ctx context.Context, index int) (jsclient.StoredMsg, error) {
	msg, _, err := o.b.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: o.b.stream.Prefix + o.ops[index].Key})
	return msg, err
}

// owns reports whether msg is operation index of this batch.
func (o *batchAttempt) owns(msg jsclient.StoredMsg, index int) bool {
	h := msg.Headers()
	return kvstream.Header(h, kvstream.HeaderBatchID) == o.id &&
		kvstream.Header(h, kvstream.HeaderBatchSeq) == strconv.Itoa(index+1+o.lead)
}
