package natskv

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the loop of every write. bucket.Write decides each step, and explains why a refusal needs a proof.

// headerCallID is ours. It replaces Nats-Msg-Id where the server can't or need not deduplicate, so that a read finds
// the ID.
const headerCallID = "Fold-Write"

// shortIDWindow takes the place of the duplicate window for a write with a short ID. It is that window's default.
const shortIDWindow = 2 * time.Minute

// idRoom is enough for an ID and the headers of a message's conditions, apart from the bucket's name in one of them.
const idRoom = 384

// The check of a refusal goes on after the caller's context has ended, since contending callers often reach their
// deadlines between two attempts. It gets leastLate, and lateTrips times as long as the refusal took, up to mostLate.
const leastLate, lateTrips, mostLate = 100 * time.Millisecond, 8, time.Second

var errMaybeDeposed = errors.New("the stream leader that refused it may be deposed")

// attempter is a single write or a batch.
type attempter interface {
	// attempt sends the messages once, and returns the revision of the last. r describes its error.
	attempt(ctx context.Context, c *call) (last uint64, r bucket.Refused, err error)
	// recheck reads the keys of the conditions. Its error is why the write fails. Unless forProof is set, it may change
	// the revisions that the next attempt expects.
	recheck(ctx context.Context, c *call, forProof bool) (bucket.KeyRead, error)
}

// call is a write with its ID and its errors.
type call struct {
	retries
	write bucket.Write
	began time.Time
	// idHeader is the header that carries id, or "" if the messages have none.
	idHeader, id string
	// claims may be nil. claimKey is the key of the first message if that carries a claim. See useClaims.
	claims   *bucket.Claims
	claimKey string
	// hasShortID is true for a conditional write to one replica. See addShortID.
	hasShortID bool
	// wasBusy is true if the last attempt has met another write in flight. Only replicas have those.
	wasBusy, isReplicated bool
	// rest is the number of messages after the first.
	rest uint64
	// failure is the error of a write that is not stored. refusal is the server's last one that needs a proof, and
	// unchecked is why a request for that has failed.
	failure, refusal, unchecked error
	// lost is the error of the first attempt that got no reply. created identifies the stream that it was sent to.
	lost    error
	created time.Time
}

// newCall begins a write. size is that of its first message, which gets no ID if that could make it too large. If
// deduplicate is false, the server does not keep the ID.
func (b *Bucket) newCall(op, key string, size int64, deduplicate bool) *call {
	c := &call{retries: retries{op: op, key: key}, began: time.Now()}
	config := &b.stream.Settings.Load().Config
	c.isReplicated = config.Replicas > 1
	switch {
	case config.Replicas <= 1 || config.Mirror != nil || !b.hasRoomForID(config, size):
	case deduplicate && jsclient.ServerDeduplicates(config) && config.Duplicates > 0:
		c.idHeader, c.id, c.write.Window = kvstream.HeaderMsgID, nuid.Next(), config.Duplicates
	default:
		c.idHeader, c.id = headerCallID, nuid.Next()
	}
	return c
}

// hasRoomForID reports whether a message of this size is within the limits once it has an ID.
func (b *Bucket) hasRoomForID(config *jetstream.StreamConfig, size int64) bool {
	size += idRoom + int64(len(b.stream.Prefix))
	if config.MaxMsgSize > 0 && size > int64(config.MaxMsgSize) {
		return false
	}
	return b.api.Heartbeats || size <= b.api.Conn.MaxPayload()
}

// addShortID identifies a single message with a condition on its own key, if it goes to one replica and has room.
//
// One replica checks the condition before Nats-Msg-Id, so it would refuse a second copy without naming the first. A
// read of the key has to find that copy, and the server need not keep the ID.
func (c *call) addShortID(b *Bucket, size int64) {
	config := &b.stream.Settings.Load().Config
	isSoleReplica := config.Replicas <= 1 && config.Mirror == nil
	if isSoleReplica && c.id == "" && !b.api.Heartbeats && b.hasRoomForID(config, size) {
		c.idHeader, c.id, c.hasShortID = headerCallID, shortID(), true
	}
}

// shortID returns 64 random bits. It only has to differ from the ID of the key's last message.
func shortID() string {
	var bits [8]byte
	rand.Read(bits[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(bits[:])
}

// dropID takes the ID from the call and from h. The call can then no longer repeat a lost attempt.
func (c *call) dropID(h nats.Header) {
	delete(h, c.idHeader)
	c.idHeader, c.id, c.hasShortID = "", "", false
	c.write.Guarded = 0
}

// guard lets a call with a condition repeat an attempt whose reply is lost, if its ID can settle that. Heartbeats have
// their own way, in writeBeat.
func (c *call) guard(b *Bucket, ops ...kv.BatchOp) {
	s := b.stream.Settings.Load()
	window := c.write.Window
	if c.hasShortID {
		window = min(shortIDWindow, cmp.Or(s.Config.MaxAge, shortIDWindow))
	}
	if window == 0 || b.api.Heartbeats {
		return
	}

	b.mutators.AwaitLostReplies()
	c.created, c.write.After = s.Created, b.api.Reach.Stored.Load()
	if c.write.Begins != 0 {
		c.write.Guarded = window
	}
	for i := range ops {
		op, lasts := &ops[i], window // which is at most the max age
		if holdsAfterExpiry := bucket.Expected(op.At).IsUnknown() || s.Config.MaxMsgsPerSubject != 1; holdsAfterExpiry {
			lasts = min(lasts, cmp.Or(op.Put.TTL, lasts))
		}
		if isConditional(op) {
			c.write.Guarded = max(c.write.Guarded, lasts)
		}
	}
}

// repeatsUntil returns the last time at which the call may repeat a lost attempt. c is nil for a message without one.
func (c *call) repeatsUntil() time.Time {
	if c == nil {
		return time.Time{}
	}
	return c.began.Add(c.write.RepeatWithin())
}

// checkNotLate returns an error if an attempt has had to wait for too long. c may be nil.
func (c *call) checkNotLate() error {
	switch {
	case c == nil:
	case c.lost != nil && time.Now().After(c.repeatsUntil()):
		return errors.New("it is too late to repeat the write")
	case c.claims.HaveEnded():
		return bucket.ErrClaimed
	}
	return nil
}

// prepareRepeat waits until an attempt may follow a lost one, and returns the context for that attempt.
func (c *call) prepareRepeat(ctx context.Context, b *Bucket) (context.Context, error) {
	pause := backoff.Shorten(backoff.Double(kvstream.WriteWaitFirst, c.sent, jsclient.ResendEvery))
	if err := backoff.Sleep(ctx, pause); err != nil {
		return ctx, err
	}
	c.sent++
	if err := b.stream.AskLeader(ctx, time.Now()); err != nil {
		return ctx, err
	}
	s := b.stream.Settings.Load()
	isSameLog := s.Created.Equal(c.created) && c.write.MayRepeatOn(s.State.FirstSeq, s.State.LastSeq)
	refusesCopies := jsclient.ServerDeduplicates(&s.Config) || (c.hasShortID && s.Config.Replicas <= 1)
	if !isSameLog || !refusesCopies {
		return ctx, kvstream.ErrLeaderChanged
	}
	if err := c.renewClaims(ctx); err != nil {
		return ctx, err
	}
	return b.renewFenceRead(ctx)
}

// identify returns h with the call's ID and its claim. It modifies h unless that is nil.
func (c *call) identify(h nats.Header) nats.Header {
	claim := c.claim()
	isUseless := c.idHeader == headerCallID && !c.write.OwnKey && claim == "" // no read would look for it
	if c.idHeader != "" && !isUseless {
		h = withHeader(h, c.idHeader, c.id)
	}
	if claim != "" {
		h = withHeader(h, kvstream.HeaderMsgID, claim)
	}
	return h
}

func withHeader(h nats.Header, name, value string) nats.Header {
	if h == nil {
		h = nats.Header{}
	}
	h[name] = []string{value}
	return h
}

// owns reports whether a message with these headers is an attempt of the call.
func (c *call) owns(h nats.Header) bool {
	return c.id != "" && kvstream.Header(h, c.idHeader) == c.id && kvstream.Header(h, headerCancels) == ""
}

func (c *call) step(last bucket.Result) bucket.Action { return c.write.Step(last, time.Since(c.began)) }

// complete takes the steps of a write from next on, and returns the revision of its last message.
func (b *Bucket) complete(ctx context.Context, c *call, w attempter, next bucket.Action) (kv.Version, error) {
	checks, mayBeLate, markers := ctx, b.checksMayBeLate(), 0
	for {
		var result bucket.Result
		wasRefused := next.Verb != bucket.Send && next.Verb != bucket.Done && c.lost == nil
		if wasRefused && mayBeLate {
			mayBeLate = false // once
			var cancel context.CancelFunc
			checks, cancel = kvstream.Outlast(ctx, min(leastLate+lateTrips*time.Since(c.began), mostLate))
			defer cancel()
		}
		switch next.Verb {
		case bucket.Send:
			result = c.send(ctx, w, next.NewID)
		case bucket.Wait:
			var giveUp error
			if c.lost == nil {
				giveUp = c.next(ctx, b, c.failure)
			} else {
				ctx, giveUp = c.prepareRepeat(ctx, b)
			}
			result, c.failure = bucket.Waited{GivesUp: giveUp != nil}, cmp.Or(giveUp, c.failure)
		case bucket.ReadKey:
			result = c.recheck(checks, w, next.ForProof)
		case bucket.ReadRevision:
			result, c.unchecked = b.readRevision(checks, c, next.Revision)
		case bucket.ReadInfo:
			during := bucket.Span{Began: c.began.Add(next.From), Ended: c.began.Add(next.To)}
			result, c.unchecked = b.readLeader(checks, during, next.Revision)
		case bucket.StoreMarker:
			result, c.unchecked = b.cancel(checks, c, markers, next.WithID)
			markers++
		default:
			return c.outcome(ctx, next)
		}
		next = c.step(result)
	}
}

// checksMayBeLate reports whether the checks of a refusal may outlast the caller's context. One replica needs none, and
// the deadline of a heartbeat is part of a guarantee.
func (b *Bucket) checksMayBeLate() bool {
	return b.stream.Settings.Load().Config.Replicas > 1 && !b.api.Heartbeats
}

func (c *call) send(ctx context.Context, w attempter, newID bool) bucket.Result {
	switch {
	case newID && c.hasShortID:
		c.id = shortID()
	case newID && c.id != "":
		c.id = nuid.Next()
	}
	last, refused, err := w.attempt(ctx, c)
	c.failure, c.wasBusy = err, refused.Cause == bucket.Busy
	switch {
	case err == nil:
		return bucket.Stored{Revision: last - c.rest}
	case errors.Is(err, kv.ErrOutcomeUnknown) && replyIsLost(err):
		c.lost = cmp.Or(c.lost, err)
		return bucket.Lost{Expected: refused.Expected}
	case errors.Is(err, kv.ErrOutcomeUnknown):
		return bucket.Unanswered{}
	case c.lost != nil && errors.Is(err, bucket.ErrReadAgain): // the caller must not start over, with another ID
		refused.Cause = bucket.Passing
	}
	if api, ok := errors.AsType[*APIError](err); ok && refused.Open {
		c.refusal = api
	}
	return refused
}

func (c *call) recheck(ctx context.Context, w attempter, forProof bool) bucket.Result {
	read, err := w.recheck(ctx, c, forProof)
	read.Holds = err == nil
	if err != nil && !forProof {
		c.failure = err
	}
	c.isCrowdedOut = c.isReplicated && c.wasBusy && read.Holds && !forProof
	return read
}

// readRevision finds out whose message is at a revision.
func (b *Bucket) readRevision(ctx context.Context, c *call, revision uint64) (bucket.Result, error) {
	msg, found, err := b.stream.ReadMessage(ctx, jsclient.MsgGetRequest{Seq: revision})
	if err != nil {
		return bucket.Unanswered{}, err
	}
	own := c.owns(msg.Headers())
	return bucket.RevisionRead{Own: own, Other: found && !own}, nil
}

// readLeader finds out whether the stream had one leader during a span. marker was stored after the span, or is 0.
func (b *Bucket) readLeader(ctx context.Context, during bucket.Span, marker uint64) (bucket.Result, error) {
	if marker != 0 {
		if err := b.extendTenure(ctx, marker, during.Ended); err != nil {
			return bucket.Unanswered{}, err
		}
	}
	sole, err := b.stream.HadSoleLeader(ctx, during)
	if err != nil {
		return bucket.Unanswered{}, err
	}
	return bucket.InfoRead{SoleLeader: sole, HasTenure: b.api.Reach.Tenure().MayCover(during)}, nil
}

// cancel sends a marker, which may have the call's ID. earlier is the number of those that the call has sent.
func (b *Bucket) cancel(ctx context.Context, c *call, earlier int, withID bool) (bucket.Result, error) {
	if !b.takesMarkers() {
		return bucket.Marked{}, nil
	}
	var h nats.Header
	if withID {
		h = nats.Header{kvstream.HeaderMsgID: {cmp.Or(c.claim(), c.id)}, headerCancels: {"1"}}
	}
	ack, err := b.mark(ctx, earlier, h)
	switch {
	case err == nil:
		return bucket.Marked{Revision: ack.Seq, Duplicate: ack.Duplicate}, nil
	case !b.takesMarkers():
		return bucket.Marked{}, nil
	case errors.Is(err, nats.ErrConnectionClosed):
		return bucket.Unanswered{}, err
	case isDuplicate(err): // that would last if an older server leads by now
		info, err := b.stream.ReadSettings(ctx)
		if err != nil {
			return bucket.Unanswered{}, err
		}
		if !jsclient.ServerDeduplicates(&info.Config) {
			return bucket.Marked{}, nil
		}
	}
	if backoff.Sleep(ctx, backoff.Double(kvstream.WriteWaitFirst, earlier, writeWaitMost)) != nil {
		return bucket.Unanswered{}, fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return bucket.Marked{Again: true}, nil
}

// outcome returns the result of a write that is done.
func (c *call) outcome(ctx context.Context, done bucket.Action) (kv.Version, error) {
	switch {
	case done.Outcome == bucket.OutcomeStored:
		return kv.Revision(done.Revision + c.rest), nil
	case done.Outcome == bucket.OutcomeAbsent, errors.Is(c.failure, kv.ErrOutcomeUnknown):
		return kv.Version{}, c.failure
	case c.lost != nil && ctx.Err() != nil:
		return kv.Version{}, fmt.Errorf("%w: %w", c.lost, ctx.Err())
	case c.lost != nil:
		return kv.Version{}, c.lost
	}
	err := errMaybeDeposed
	if c.refusal != nil {
		err = fmt.Errorf("%w: %w", err, c.refusal)
	}
	if c.unchecked != nil {
		err = fmt.Errorf("%w; check the refusal: %w", err, markerFailure(c.unchecked))
	}
	return kv.Version{}, &OutcomeUnknownError{Op: c.op, Key: c.key, Err: err}
}

// refusalOf describes the error of an attempt that was sent. The attempt checked the fence, and expected revisions of
// keys.
func refusalOf(err error, check fenceCheck, expect ...uint64) bucket.Refused {
	r := bucket.Refused{
		Open: dependsOnLeader(err), Named: namedRevision(err), Duplicate: isDuplicate(err),
		Expected: check.expect, Creates: check.absent,
	}
	if claimed, ok := err.(claimedError); ok {
		r.Open, r.Duplicate, r.ClaimedAt = true, true, claimed.revision
	}
	for _, revision := range expect {
		if revision != expectAny {
			r.Expected, r.Creates = max(r.Expected, revision), r.Creates || revision == 0
		}
	}
	return r
}

// dependsOnLeader reports whether err is a refusal that another leader with the same settings may not give.
func dependsOnLeader(err error) bool {
	switch jsclient.Code(err) {
	case jsclient.CodeMessageTooLarge, jsclient.CodeTTLInvalid, jsclient.CodeTTLDisabled, jsclient.CodeRollupRefused,
		jsclient.CodeBatchesOff, jsclient.CodeBatchTooLarge,
		jsclient.CodeBatchHeaderRefused, jsclient.CodeSealed:
		return false
	}
	return errors.As(err, new(*APIError))
}

func isDuplicate(err error) bool {
	return jsclient.Code(err) == jsclient.CodeDuplicateInFlight || jsclient.Code(err) == jsclient.CodeDuplicateInBatch
}

// namedRevision returns the revision in the text of a wrong-sequence error, or 0.
func namedRevision(err error) uint64 {
	if jsclient.Code(err) != jsclient.CodeWrongLastSeq {
		return 0
	}
	return statedNumber(err)
}

// statedNumber returns the number at the end of the server's error text, or 0.
func statedNumber(err error) uint64 {
	api, ok := errors.AsType[*APIError](err)
	if !ok {
		return 0
	}
	n, err := strconv.ParseUint(api.Description[strings.LastIndexByte(api.Description, ' ')+1:], 10, 64)
	if err != nil {
		return 0
	}
	return n
}
