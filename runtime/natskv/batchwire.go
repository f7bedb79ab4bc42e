package natskv

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// repliesPerMessage is the room for replies. The stream sends one, but another subscriber may answer too.
const repliesPerMessage = 4

// batchAttempt is one attempt to publish a batch.
type batchAttempt struct {
	b     *Bucket
	id    string
	ops   []kv.BatchOp
	lead  int // messages before those of the operations
	bound int // see kv.Batch.Bound
	msgs  []*nats.Msg
	inbox string
	// replies is our own channel, since SubscribeSync allocates 512 KiB. It is nil for up to two messages. They are
	// sent one after the other anyway, so they are plain requests, which spare a cluster's servers a subscription.
	replies chan *nats.Msg
	// open is true while the server may be waiting for the rest of the batch.
	open bool
}

// publishBatch sends the batch once and returns the last operation's revision. An error response is returned as a
// *refusedBatch. lookup bounds the reads that find out what was stored.
func (b *Bucket) publishBatch(ctx, lookup context.Context, s *batchWrite) (last uint64, err error) {
	o := &batchAttempt{b: b, id: nuid.Next(), ops: s.batch.Ops, lead: s.lead(), inbox: b.api.Conn.NewInbox() + "."}
	if err := o.build(s); err != nil {
		return 0, err
	}
	if err := s.awaitSlot(ctx); err != nil {
		return 0, err
	}
	if err := b.awaitSendable(ctx); err != nil {
		return 0, fmt.Errorf("nothing stored: %w", jsclient.AsBucketError(b.name, err))
	}
	if s.slot.Held() { // to start over would cost the batch its place in the queue
		if ctx, err = b.renewFenceRead(ctx); err != nil {
			return 0, fmt.Errorf("nothing stored: %w", err)
		}
	}
	caller := ctx
	ctx, stop := b.api.WhileConnected(ctx)
	defer stop()
	ctx, stop = b.stream.WhileLeading(ctx, s.call.repeatsUntil())
	defer stop()
	subjects := []string{o.inbox + "*"}
	for _, m := range o.msgs {
		subjects = append(subjects, m.Subject)
	}
	ctx, stop = natsperm.Watch(ctx, b.api.Conn, subjects...)
	defer stop()
	if len(o.msgs) > 2 {
		o.replies = make(chan *nats.Msg, repliesPerMessage*len(o.msgs))
		sub, err := b.api.Conn.ChanSubscribe(o.inbox+"*", o.replies)
		if err != nil {
			return 0, fmt.Errorf("nothing stored: subscribe: %w", err)
		}
		defer func() { _ = sub.Unsubscribe() }() // fails only on a closed connection
	}
	if err := b.checkInTime(ctx); err != nil {
		return 0, err
	}
	defer o.abandon(caller)
	if err := o.begin(ctx, s); err != nil {
		return 0, err
	}
	ctx, err = b.renewFenceRead(ctx) // to start over would send all messages again
	if err := cmp.Or(err, b.checkInTime(ctx), s.call.checkNotLate()); err != nil {
		return 0, fmt.Errorf("nothing stored: %w", err)
	}
	if err := s.joined.BeginCommit(s.call.lost != nil); err != nil {
		return 0, err
	}
	if len(o.msgs) > 1 { // the server has accepted the batch
		s.slot.Release()
	}
	last, err = o.commit(ctx)
	if refused, ok := errors.AsType[*refusedBatch](err); ok {
		refused.committed = true
	}
	if jsclient.Code(err) == jsclient.CodeBatchIncomplete &&
		errors.Is(b.api.Conn.LastError(), nats.ErrPermissionViolation) {
		// A denied message leaves a gap, and that refusal can overtake the denial.
		_ = backoff.Sleep(ctx, jsclient.ResendEvery)
	}
	if denied, ok := natsperm.Cause(ctx, err).(*PermissionError); ok && !denied.Subscribe {
		o.open = len(o.msgs) > 1 // the denied message may be the last
		return 0, fmt.Errorf("nothing stored: %w", denied)
	}
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		s.lost = append(s.lost, o)
		last, err = o.lookUp(lookup, err)
	}
	if err == nil {
		b.api.Reach.NoteAck(last)
	}
	if err == nil && b.stream.MaySkipMessages() {
		err = o.checkNoneSkipped(lookup, s.padding, last)
	}
	return last, err
}

// abandon has the server drop the batch if it is open. It would otherwise count toward the limit for ten seconds.
//
// A gap in the batch's sequence does that. The message has the subject of the first, so it takes the same route and
// needs the same permission. A stream with batches turned off refuses it. So does a server that ignores the batch
// headers, since no stream can have the name that it expects.
func (o *batchAttempt) abandon(caller context.Context) {
	if !o.open {
		return
	}

	h := nats.Header{
		kvstream.HeaderBatchID:  {o.id},
		kvstream.HeaderBatchSeq: {strconv.Itoa(len(o.msgs) + 2)},
		nats.ExpectedStreamHdr:  {"."},
	}
	closing := &nats.Msg{Subject: o.msgs[0].Subject, Header: h}
	err := o.b.api.Conn.PublishMsg(closing) // if that fails, the batch expires
	if err == nil && caller.Err() != nil {
		o.b.reserveUntilDropped(caller, closing)
	}
}

// build creates all messages up front, so that nothing is sent if one is too large.
func (o *batchAttempt) build(s *batchWrite) error {
	limit := o.b.api.Conn.MaxPayload()
	n := o.lead + len(o.ops)
	carrier := s.carrier()
	o.bound = s.batch.Bound()
	for number := 1; number <= n; number++ {
		key, h, value := o.message(s, number, carrier)
		if size := jsclient.MessageSize(h, value); size > limit {
			return &kv.BatchError{Index: number - 1 - o.lead, Key: key, Err: o.b.withLimit(nats.ErrMaxPayload, size)}
		}
		o.msgs = append(o.msgs, &nats.Msg{Subject: o.b.putPrefix + key, Reply: o.inbox + strconv.Itoa(number), Header: h, Data: value})
	}
	return nil
}

// message returns the batch's message with this number, counted from 1. carrier is s.carrier().
func (o *batchAttempt) message(s *batchWrite, number, carrier int) (string, nats.Header, []byte) {
	n := o.lead + len(o.ops)
	i := number - 1 - o.lead
	h, key, value := nats.Header{}, "", proofValue
	switch {
	case number <= len(s.markers):
		key, h = reservationOf(s.markers[number-1])
		value = nil
	case number <= len(s.markers)+len(s.batch.Checks):
		c := s.batch.Checks[number-1-len(s.markers)]
		key, value = o.b.nextCheckKey(), nil
		_, h = deleteHeader(false) // so that other clients list no new key
		maps.Copy(h, o.b.expectation(c.Key, c.At.Seq()))
	case i < 0:
		key = kv.CheckKey(s.check.key)
		s.check.set(o.b, h, expectAny)
	default:
		op := &o.ops[i]
		key, value = op.Key, op.Value
		h = o.b.opHeader(op)
		var check fenceCheck
		if i == carrier {
			check = s.check
		}
		check.set(o.b, h, s.expect[i])
		if claim := s.call.claims.Of(key).ID; claim != "" && number > 1 {
			h[kvstream.HeaderMsgID] = []string{claim}
		}
	}
	s.setPlace(h, i, o.bound)
	if s.forever {
		h[kvstream.HeaderTTL] = []string{kvstream.TTLNever}
	}
	if s.settled != "" && key == kv.FenceKey(0) {
		h[headerSettled] = []string{s.settled}
	}
	if number == 1 && s.failsOn2120(o.b.stream.Settings.Load().Config.Replicas) {
		h[kvstream.HeaderMsgID] = []string{o.id}
	}
	if number == 1 {
		h = s.call.identify(h)
	}
	h[kvstream.HeaderBatchID] = []string{o.id}
	h[kvstream.HeaderBatchSeq] = []string{strconv.Itoa(number)}
	h[kvstream.HeaderBatchPlace] = []string{strconv.Itoa(number) + "/" + strconv.Itoa(n)}
	if number == 1 && s.batch.Match != nil {
		h[kvstream.HeaderExpectedLast] = []string{strconv.FormatUint(*s.batch.Match, 10)}
	}
	if number == n {
		h[kvstream.HeaderBatchCommit] = []string{kvstream.BatchCommit}
	}
	return key, h, value
}

// opHeader returns the headers of an operation, without its preconditions.
func (b *Bucket) opHeader(op *kv.BatchOp) nats.Header {
	o := op.Put
	h := putHeader(o, b.stream.RestOfTTL(o))
	if op.Kind == kv.BatchDelete {
		_, h = deleteHeader(op.Purge)
	}
	if h == nil {
		h = nats.Header{}
	}
	if b.api.Heartbeats { // no node folds those, and their bucket is sized by the byte
		delete(h, kvstream.HeaderWholeTTL)
	}
	if _, hasHistory := b.stream.TTLSettings(); o.Purge && hasHistory {
		h[kvstream.HeaderRollup] = []string{kvstream.RollupSubject}
	}
	if author := b.cfg.Author; author != "" && b.hasRoomFor(jsclient.MessageSize(h, op.Value)+int64(len(author))) {
		h[kvstream.HeaderAuthor] = []string{author}
	}
	return h
}

// hasRoomFor reports whether a message of this size stays within the limits, also with the headers of its conditions
// and of a batch.
func (b *Bucket) hasRoomFor(size int64) bool {
	const batchRoom = 210
	size += idRoom + batchRoom + int64(len(b.stream.Prefix))
	limit := int64(b.stream.Settings.Load().Config.MaxMsgSize)
	return (limit <= 0 || size <= limit) && size <= b.api.Conn.MaxPayload()
}

// begin sends all but the last message, which commits the batch. It waits until the first is accepted as part of a
// batch, so a server without batches stores at most that one.
func (o *batchAttempt) begin(ctx context.Context, s *batchWrite) error {
	n := len(o.msgs)
	if n == 1 {
		return nil
	}

	began := time.Now()
	begunBefore := o.b.begunBatches.Load()
	_, sent, err := o.request(ctx, 1)
	if !sent {
		return err
	}

	// A batch whose first reply came meanwhile sends its last message after this one's first.
	s.othersOpen = int(o.b.begunBatches.Load() - begunBefore)
	isRefused := errors.As(err, new(*refusedBatch))
	if err == nil || isRefused {
		s.slot.Answered(began)
	}

	denied, ok := errors.AsType[*PermissionError](err)
	isDenied := ok && !denied.Subscribe
	o.open = !isRefused && !isDenied
	if err != nil {
		return o.notStored(err)
	}
	o.b.begunBatches.Add(1)

	for _, m := range o.msgs[1 : n-1] {
		if err := o.send(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// request sends the message with this number and waits for its answer. sent is false if it has certainly not left.
func (o *batchAttempt) request(ctx context.Context, number int) (seq uint64, sent bool, err error) {
	msg := o.msgs[number-1]
	if o.replies != nil {
		if err := o.send(ctx, msg); jsclient.IsSocketError(err) {
			return 0, true, errors.Unwrap(err)
		} else if err != nil {
			return 0, false, err
		}
		seq, err = o.answer(ctx, number)
		return seq, true, err
	}
	if err := context.Cause(ctx); err != nil {
		return 0, false, fmt.Errorf("nothing stored: %w", err)
	}
	switch reply, err := natsperm.Request(ctx, o.b.api.Conn, msg); {
	case err == nil:
		seq, err = o.read(number, reply)
		return seq, true, err
	case errors.Is(err, nats.ErrNoResponders):
		return 0, true, o.dropped(number)
	case ctx.Err() != nil:
		return 0, true, context.Cause(ctx)
	case jsclient.IsNoAnswer(err):
		return 0, true, err
	default:
		return 0, false, fmt.Errorf("nothing stored: %w", err)
	}
}

// dropped returns the error for a batch in which a message has reached no stream. number is the last one sent.
func (o *batchAttempt) dropped(number int) error {
	err := natsperm.NoResponders(o.msgs[number-1].Subject)
	return &refusedBatch{index: number - 1 - o.lead, begun: number > 1, err: err}
}

func (o *batchAttempt) send(ctx context.Context, m *nats.Msg) error {
	err := context.Cause(ctx)
	if err == nil {
		err = o.b.api.Conn.PublishMsg(m)
	}
	if err != nil {
		return fmt.Errorf("nothing stored: %w", err)
	}
	return nil
}

// notStored wraps an error that occurred before the commit message was sent.
func (o *batchAttempt) notStored(err error) error {
	var refused *refusedBatch
	switch {
	case errors.As(err, &refused):
		return err
	case errors.Is(err, errNoBatch):
		return outcomeUnknown(o.ops, err)
	}
	return fmt.Errorf("nothing stored: %w", err)
}

// commit sends the last message and waits for the batch's acknowledgement.
func (o *batchAttempt) commit(ctx context.Context) (uint64, error) {
	seq, sent, err := o.request(ctx, len(o.msgs))
	if sent && !o.staysOpenAfter(err) {
		o.open = false
	}
	if err == nil || !sent || errors.As(err, new(*refusedBatch)) {
		return seq, err
	}
	return 0, outcomeUnknown(o.ops, err)
}

// staysOpenAfter reports whether err is a refusal that the server gives before it looks at the batch. One replica can
// also reach the account's limit halfway through a commit, and then needs the batch to complete it after a restart.
func (o *batchAttempt) staysOpenAfter(err error) bool {
	code := jsclient.Code(err)
	return code == jsclient.CodeMessageTooLarge || (code == jsclient.CodeAccountFull && o.b.api.Reach.IsReplicated())
}

// answer reads replies up to that of message number until, or the first error. A staged message gets an empty reply.
func (o *batchAttempt) answer(ctx context.Context, until int) (seq uint64, err error) {
	for {
		var msg *nats.Msg
		select {
		case msg = <-o.replies:
		case <-ctx.Done(): // also when the connection breaks or is closed
			return 0, context.Cause(ctx)
		}
		if code, _ := jsapi.Status(msg); code == jsapi.StatusNoResponders {
			return 0, o.dropped(until)
		}
		number, err := strconv.Atoi(strings.TrimPrefix(msg.Subject, o.inbox))
		if err != nil || number < 1 || number > len(o.msgs) {
			continue
		}
		seq, err := o.read(number, msg)
		if err != nil || number == until {
			return seq, err
		}
	}
}

func (o *batchAttempt) read(number int, msg *nats.Msg) (uint64, error) {
	last := number == len(o.msgs)
	refused := &refusedBatch{index: number - 1 - o.lead, begun: number > 1}
	if len(msg.Data) == 0 && !last {
		return 0, nil
	}
	var ack struct {
		Error *jsclient.Refusal `json:"error"`
		Seq   uint64            `json:"seq"`
		Batch string            `json:"batch"`
		Count int               `json:"count"`
	}
	if err := json.Unmarshal(msg.Data, &ack); err != nil {
		return 0, fmt.Errorf("%w: %w", jsclient.ErrUnparsable, err)
	}
	switch {
	case ack.Error != nil:
		refused.err = newAPIError(ack.Error)
		return 0, refused
	case !last || ack.Batch != o.id || ack.Count != len(o.msgs) || ack.Seq < uint64(len(o.msgs)):
		return 0, fmt.Errorf("%w: the server stored message %d at revision %d, outside the batch", errNoBatch, number, ack.Seq)
	}
	return ack.Seq, nil
}

// errNoBatch means that the server ignored the batch headers, although the stream allows atomic publish.
var errNoBatch = errors.New("no batch")
