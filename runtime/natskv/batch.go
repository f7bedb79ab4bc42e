package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
)

var _ kv.Batcher = (*Bucket)(nil)

// batchReads limits the concurrent key reads after a wrong-sequence error.
const batchReads = 16

// batchRestarts is how often a replicated batch begins again. A new stream leader lacks its first messages.
const batchRestarts = 2

// WriteBatch writes all operations or none, using atomic publish (nats-server 2.12), and returns the last revision. See
// [kv.Batcher].
//
// Transient cluster errors are retried, as for a single write. If the reply is lost, WriteBatch looks the batch up by
// its ID within ctx, and returns an *OutcomeUnknownError if neither that nor another attempt settles it. It also
// returns that error if a server with one replica may have stored only a part, because its storage or that of the
// account is full.
//
// Small batches that would wait for each other on the server are sent together. Each still has its own result.
func (b *Bucket) WriteBatch(ctx context.Context, batch kv.Batch) (kv.Version, error) {
	fence, err := b.fenceToExpect(ctx, batch.Fence)
	if err != nil {
		return kv.Version{}, fmt.Errorf("write batch: %w", err)
	}
	batch.Fence = fence
	claims := bucket.ClaimsOf(ctx, batch.Ops...)
	batch.Ops = withKept(claims, batch.Ops)
	last, err := b.writeInLane(ctx, batch)
	if err != nil {
		return kv.Version{}, fmt.Errorf("write batch: %w", ifKeptChanged(claims, err))
	}
	return last, nil
}

// writeBatch sends one batch of the server. joined is nil unless that has the batches of waiting callers.
func (b *Bucket) writeBatch(ctx context.Context, batch kv.Batch, joined *bucket.Joined) (kv.Version, error) {
	if err := ctx.Err(); err != nil {
		return kv.Version{}, err
	}
	if err := batch.Validate(); err != nil {
		return kv.Version{}, err
	}
	n := len(batch.Ops)
	s := batchWrite{name: "write batch", batch: batch, joined: joined, expect: make([]uint64, n)}
	if s.claims = bucket.ClaimsOf(ctx, batch.Ops...); s.claims != nil {
		s.markers = s.claims.Inside
	}
	for i := range batch.Ops {
		var err error
		if s.expect[i], err = preconditionOf(&batch.Ops[i])(expectAny, nil); err != nil {
			return kv.Version{}, &kv.BatchError{Index: i, Key: batch.Ops[i].Key, Err: err}
		}
	}
	for _, c := range batch.Checks {
		s.expect = append(s.expect, c.At.Seq())
	}
	if limit := b.cfg.MaxBatch - s.lead() + len(batch.Checks); len(s.expect) > limit {
		return kv.Version{}, &kv.BatchSizeError{Ops: len(s.expect), Limit: limit}
	}
	if n == 0 {
		return kv.Version{}, nil
	}
	lookup := ctx // outlives the deadline of the operation
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	if err := b.ready(ctx); err != nil {
		return kv.Version{}, err
	}
	if err := b.guardRows(ctx, b, batch.Ops); err != nil {
		return kv.Version{}, err
	}
	if err := b.stream.Require(ctx, b.checkAtomicPublish); err != nil {
		return kv.Version{}, err
	}
	if err := b.checkChecks(ctx, batch.Checks); err != nil {
		return kv.Version{}, err
	}
	for i, op := range batch.Ops {
		if err := b.checkWrite(ctx, op.Key, op.Put); err != nil {
			return kv.Version{}, &kv.BatchError{Index: i, Key: op.Key, Err: err}
		}
	}
	if joined == nil && b.isPlain(&batch) {
		return b.writePlain(lookup, batch.Ops[0])
	}
	return b.send(ctx, lookup, &s)
}

// batchWrite is the state of a batch across attempts.
type batchWrite struct {
	b *Bucket
	// lookup bounds the reads that find out what was stored.
	lookup context.Context

	name   string
	batch  kv.Batch
	joined *bucket.Joined // may be nil
	// expect is the revision that each operation's key must have, or expectAny. Those of the batch's checks follow.
	expect []uint64
	check  fenceCheck
	call   *call
	// claims are those with which the call begins, or nil. markers precede the operations.
	claims  *bucket.Claims
	markers []bucket.Reservation
	// lost has the attempts that got no reply.
	lost []*batchAttempt
	// abandoned counts the attempts that the server has dropped after their first message.
	abandoned int
	// foundNoRoom is true once the server has had too many open batches.
	foundNoRoom bool
	// othersOpen is about how many batches of this process were open when the server got the last attempt.
	othersOpen int
	// slot is its claim on Bucket.openBatches.
	slot *bucket.Slot
	// forever exempts the messages from the bucket's max age.
	forever bool
	// fences is true if the batch is a fence record, so that batch.Fence is no longer current after it.
	fences bool
	// padding is the number of operations that precede a fence record. It does not matter whether they are stored.
	padding int
	// settled is the value of headerSettled for a fence record, or "".
	settled string
}

// carrier returns the index of the operation that carries the fence check, or -1. It must be an unconditional one,
// since a message can expect the sequence of only one subject.
func (s *batchWrite) carrier() int { return slices.Index(s.expect, expectAny) }

// lead returns the number of messages before the operations. The markers come first, and then the batch's checks. If
// no operation can carry the fence check, a write to a check key follows them.
func (s *batchWrite) lead() int {
	n := len(s.markers) + len(s.batch.Checks)
	if s.batch.Fence != 0 && len(s.batch.Ops) > 0 && s.carrier() < 0 {
		n++
	}
	return n
}

// failsOn2120 reports whether nats-server 2.12.0 would get the batch wrong. That release takes every message of a batch to
// have the key of the last one. So it checks a condition against another row, and its replicas accept a write under the old
// fence record while they store a new one.
func (s *batchWrite) failsOn2120(replicas int) bool {
	return (s.isConditional() && s.lead()+len(s.batch.Ops) > 1) || (s.fences && replicas > 1)
}

// isConditional reports whether an operation or a check expects a revision of its key.
func (s *batchWrite) isConditional() bool {
	return slices.ContainsFunc(s.expect, func(revision uint64) bool { return revision != expectAny })
}

func (b *Bucket) refusedBy2120(op string) error {
	return b.stream.Unsupported(op, "ServerVersion",
		"is served by nats-server 2.12.0, which checks the messages of a batch against the wrong key",
		"upgrade every nats-server that holds the bucket to 2.12.1 or later")
}

// send publishes a batch with retries. The bucket must be open and allow atomic publish. lookup bounds the reads that
// find out what was stored.
func (b *Bucket) send(ctx, lookup context.Context, s *batchWrite) (kv.Version, error) {
	var size int64
	var first string
	if s.lead() == 0 {
		op := &s.batch.Ops[0]
		size, first = jsclient.MessageSize(b.opHeader(op), op.Value), op.Key
	}
	c := b.newCall(s.name, "", size, true)
	c.useClaims(b, s.claims, first)
	c.rest = uint64(s.lead() + len(s.batch.Ops) - 1)
	if match := s.batch.Match; match != nil {
		c.write.Begins = *match + 1
	}
	c.guard(b, s.batch.Ops...)
	s.b, s.lookup, s.call = b, lookup, c
	s.slot = b.openBatches.For(min(int(c.rest)+1, 2)) // it waits for the replies to its first and last messages
	defer s.slot.Finish(ctx)
	v, err := b.complete(ctx, c, s, c.step(nil))
	if err == nil && !s.fences {
		b.tail.stored(s.batch.Fence, v.Seq())
	}
	return v, err
}

func (s *batchWrite) attempt(ctx context.Context, _ *call) (last uint64, r bucket.Refused, err error) {
	s.check = s.b.checkOf(s.batch.Fence)
	if last, err = s.b.publishBatch(ctx, s.lookup, s); err == nil {
		return last, r, nil
	}
	if refused, ok := errors.AsType[*refusedBatch](err); ok && refused.committed {
		r = refusalOf(err, s.check, s.expect...)
	}
	if s.batch.Match != nil { // the stream's last revision counts a leader's proposals, which may never be committed
		r.Named = 0
	}
	r.Cause, err = s.b.batchRefused(ctx, s, err)
	return 0, r, err
}

func (s *batchWrite) recheck(ctx context.Context, c *call, _ bool) (bucket.KeyRead, error) {
	for _, o := range s.lost { // it may be stored by now, on a leader that has forgotten its ID
		end := len(o.ops) - 1
		if msg, err := o.lastOfKey(ctx, end); err == nil && o.owns(msg, end) {
			return bucket.KeyRead{Own: true, Revision: msg.Seq - c.rest}, nil
		}
	}
	refused := slices.Clone(s.expect)
	err := s.b.recheckBatch(ctx, s)
	c.corrected = !slices.Equal(s.expect, refused)
	var r bucket.KeyRead
	for i := range refused {
		r.Adopted = max(r.Adopted, bucket.Adopt(refused[i], s.expect[i]))
	}
	return r, err
}

// preconditionOf returns the precondition of a batch operation.
func preconditionOf(op *kv.BatchOp) precondition {
	switch {
	case op.Kind == kv.BatchCreate:
		return createOf(op.Key)
	case isConditional(op):
		return expectAt(op.Key, op.At)
	}
	return atAny
}

// isConditional reports whether op has a precondition on its own key.
func isConditional(op *kv.BatchOp) bool {
	return op.Kind == kv.BatchCreate || op.Kind == kv.BatchUpdate || op.Kind == kv.BatchDelete && !op.At.IsUnknown()
}

// checkAtomicPublish returns an error unless the stream allows atomic publish. An old server would store the messages
// one by one.
func (b *Bucket) checkAtomicPublish(c *jetstream.StreamConfig) error {
	switch {
	case c.Mirror != nil:
		return b.stream.Unsupported("write batch", "AtomicPublish", "is a mirror of stream "+c.Mirror.Name,
			"write batches to the bucket that it mirrors")
	case !c.AllowAtomicPublish:
		return b.stream.NoBatches("write batch", nil)
	}
	return nil
}

// refusedBatch is an error response to a message of a batch.
type refusedBatch struct {
	index int  // of the message's operation, or negative for one before them
	begun bool // the server had accepted the first message
	// committed is true if the last message was sent, so that another leader may store the batch.
	committed bool
	err       error
}

func (e *refusedBatch) Error() string { return e.err.Error() }

func (e *refusedBatch) Unwrap() error { return e.err }

// batchRefused classifies a failed attempt, and returns the error for the caller.
func (b *Bucket) batchRefused(ctx context.Context, s *batchWrite, err error) (bucket.Cause, error) {
	batch := s.batch
	var refused *refusedBatch
	if !errors.As(err, &refused) {
		// A new leader or a broken connection cancels the attempt, and a read within it does not report that cause.
		readWasCanceled := errors.Is(err, context.Canceled) && ctx.Err() == nil
		interrupted := replyIsLost(err) || readWasCanceled
		if errors.Is(err, kvstream.ErrLeaderChanged) || (interrupted && s.call.write.Window > 0) {
			return bucket.Passing, err
		}
		return bucket.Lasting, err
	}
	switch jsclient.Code(err) {
	case jsclient.CodeWrongLastSeq:
		return bucket.Mismatch, err
	case jsclient.CodeWrongLastSeqConstant, jsclient.CodeLastSeqNotReady:
		if s.isConditional() {
			return bucket.Busy, err
		}
		return bucket.Passing, err
	case jsclient.CodeTooManyBatches:
		s.noteNoRoom()
		return bucket.Passing, err
	case jsclient.CodeDuplicateInFlight:
		return bucket.Passing, err
	case jsclient.CodeDuplicateInBatch: // an earlier attempt is stored, and Bucket.complete finds its revision
		if s.call.write.HasClaims { // or a rival is
			err = bucket.ErrClaimed
		}
		return bucket.Lasting, err
	case jsclient.CodeBatchIncomplete:
		if !refused.begun {
			if b.incompleteMeansNoRoom(ctx) {
				s.noteNoRoom()
				return bucket.Passing, err
			}
			err = fmt.Errorf("it could not stage the first message, so check its storage: %w", err)
		}
		err = fmt.Errorf("%w: %w", kv.ErrBatchAbandoned, err)
		if s.abandoned++; s.abandoned <= batchRestarts && s.call.write.Window > 0 {
			return bucket.Passing, err
		}
		return bucket.Lasting, err
	case jsclient.CodeBatchesOff:
		return bucket.Lasting, b.stream.NoBatches(s.name, err)
	case jsclient.CodeBatchTooLarge:
		return bucket.Lasting, &kv.BatchSizeError{Ops: len(s.expect), Limit: int(statedNumber(err))}
	case jsclient.CodeTTLDisabled, jsclient.CodeTTLInvalid:
		return bucket.Lasting, b.blame(batch, err, func(op *kv.BatchOp) bool { return op.Put.TTL != 0 })
	case jsclient.CodeBatchHeaderRefused:
		return bucket.Lasting, b.refusedBy2120(s.name)
	case jsclient.CodeRollupRefused:
		if strings.Contains(err.Error(), "batch rollup sub invalid") { // it takes the key to be written twice, which Validate excludes
			return bucket.Lasting, b.refusedBy2120(s.name)
		}
		return bucket.Lasting, b.blame(batch, err, func(op *kv.BatchOp) bool { return op.Purge })
	}
	if leaderless(err) {
		return bucket.Passing, err
	}
	var size int64
	if refused.index >= 0 && refused.index < len(batch.Ops) {
		size = int64(len(batch.Ops[refused.index].Value))
	}
	err = fmt.Errorf("nothing stored: %w", jsclient.AsBucketError(b.name, b.withLimit(refused.err, size)))
	if refused.index >= 0 && refused.index < len(batch.Ops)-1 {
		return bucket.Lasting, &kv.BatchError{Index: refused.index, Key: batch.Ops[refused.index].Key, Err: err}
	}
	// The reply to the last message applies to the whole batch.
	switch {
	case refused.index < 0 || !refused.begun:
	case isOutOfStorage(refused.err) && b.mayHaveSplit(ctx, s, refused.err):
		return bucket.Lasting, outcomeUnknown(batch.Ops,
			fmt.Errorf("%w: %w", bucket.ErrPartOfBatch, jsclient.AsBucketError(b.name, refused.err)))
	case jsclient.Code(refused.err) == jsclient.CodeInsufficient || isStoreFailure(refused.err):
		// The server can complete the batch after a restart.
		return bucket.Lasting, outcomeUnknown(batch.Ops, jsclient.AsBucketError(b.name, refused.err))
	}
	return bucket.Lasting, err
}

func outcomeUnknown(ops []kv.BatchOp, err error) error {
	what := "write"
	if len(ops) > 1 {
		what = fmt.Sprintf("%d operations from", len(ops))
	}
	return &OutcomeUnknownError{Op: what, Key: ops[0].Key, Err: err}
}

// blame attributes err to the first operation that satisfies is, since the server does not name one.
func (b *Bucket) blame(batch kv.Batch, err error, is func(*kv.BatchOp) bool) error {
	for i := range batch.Ops {
		if op := &batch.Ops[i]; is(op) {
			return &kv.BatchError{Index: i, Key: op.Key, Err: b.writeRefused("write batch", op.Key, err)}
		}
	}
	return fmt.Errorf("nothing stored: %w", jsclient.AsBucketError(b.name, err))
}

// recheckBatch reads the current state and returns the failed precondition, or nil if the batch may be retried. It
// checks the fence first, so that a locked-out writer never gets a conflict that invites a retry.
func (b *Bucket) recheckBatch(ctx context.Context, s *batchWrite) error {
	if s.check.enabled() {
		if err := b.checkMoved(ctx, s.check); err != nil {
			return err
		}
	}
	if want := s.batch.Match; want != nil {
		if err := b.recheckMatch(ctx, *want); err != nil {
			return err
		}
	}
	ops := slices.Clip(s.batch.Ops)
	for _, c := range s.batch.Checks {
		ops = append(ops, kv.BatchOp{Kind: kv.BatchUpdate, Key: c.Key, At: c.At}) // which has the same condition
	}
	reads, errs := make([]keyRead, len(ops)), make([]error, len(ops))
	var group errgroup.Group
	group.SetLimit(batchReads)
	for i := range ops {
		if s.expect[i] == expectAny {
			continue
		}
		group.Go(func() error {
			reads[i], errs[i] = b.readKey(ctx, ops[i].Key)
			return nil
		})
	}
	_ = group.Wait() // errs has the errors, so that the first operation that fails is reported
	var first error
	conflicts := map[string]error{}
	for i, err := range errs {
		if err != nil {
			err = rereadError(ops[i].Key, err)
		} else if s.expect[i] != expectAny {
			s.expect[i], err = b.decideOn(ctx, &reads[i], preconditionOf(&ops[i]), s.expect[i])
		}
		switch conflict, isConflict := errors.AsType[*kv.ConflictError](err); {
		case err == nil:
			continue
		case i < len(s.batch.Ops):
			err = &kv.BatchError{Index: i, Key: ops[i].Key, Err: err}
		case isConflict:
			err = &kv.CheckError{Check: s.batch.Checks[i-len(s.batch.Ops)], Current: conflict.Current}
		}
		first = cmp.Or(first, err)
		if s.joined == nil || !errors.Is(err, kv.ErrConflict) {
			break
		}
		conflicts[ops[i].Key] = err
	}
	s.joined.NoteConflicts(conflicts)
	return first
}

// recheckMatch returns a *kv.MatchError if the bucket's last revision is not want. An earlier one may be that of a
// deposed leader, so it needs a sole leader, or a marker that expects it.
func (b *Bucket) recheckMatch(ctx context.Context, want uint64) error {
	info, err := b.stream.ReadSettings(ctx)
	if err != nil {
		return fmt.Errorf("read the bucket's state after a revision mismatch: %w", err)
	}
	got := info.State.LastSeq
	if got == want {
		return nil
	}
	if got < want && info.Config.Replicas > 1 && jsclient.UnanimousLeader(info) == "" && b.takesMarkers() {
		_, err := b.mark(ctx, 0, nats.Header{kvstream.HeaderExpectedLast: {strconv.FormatUint(got, 10)}})
		if err != nil && b.takesMarkers() {
			return nil
		}
	}
	return &kv.MatchError{Bucket: b.name, Want: want, Got: got}
}
