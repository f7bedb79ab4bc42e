package natskv

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the retry loop of every write, and finds out whether a refused message is stored. As a partition heals,
// two servers can lead the stream for a moment:
//
//	revision 7        a = 1    the last write that server A has; A is then cut off, and B is elected
//	revision 8        a = 2    stored by B
//	Update(a, at 8)            reaches both: A refuses it at once, and B stores it at revision 9
//
// The client takes the first reply. So all attempts of a call carry one ID, by which the leader drops duplicates. And
// before a call fails, it needs one of the proofs that bucket.Evidence lists. The last resort is a marker with the same
// ID: either the leader names the revision of the original, or it stores the marker, and then no attempt can follow.

// headerCallID is ours. It replaces headerMsgID where the server can't deduplicate, so that a read finds the ID.
const headerCallID = "Fold-Write"

// idRoom is enough for an ID and the headers of a message's conditions, apart from the bucket's name in one of them.
const idRoom = 384

// lateCheck bounds the check of a refusal after the caller's context has ended.
const lateCheck = 100 * time.Millisecond

var errMaybeDeposed = errors.New("the stream leader that refused it may be deposed")

// call is the state of one write across its attempts.
type call struct {
	retries
	began time.Time
	// idHeader is the header that carries id, or "" if the messages have none.
	idHeader, id string
	// deduplicates is true if the leader recognizes id until the call's deadline.
	deduplicates bool
	// repeatable is true for a marker, which may be stored any number of times.
	repeatable bool
	// onOwnKey is true if the call is one message that expects its own key to be at revision expect.
	onOwnKey bool
	expect   uint64
	// match is the stream's last revision that a batch expects, and rest the number of its messages after the first.
	match *uint64
	rest  uint64

	attempts  bucket.Attempts
	refusal   error // the last one
	refusedAt time.Time
	duplicate bool // a leader has recognized id
	evidence  bucket.Evidence
	read      keyRead // of its own key, since the last refusal
	follows   bool    // the message of read had the same condition
	stored    uint64  // the revision of the call's first message, once evidence.Own is set
}

// newCall begins a write that ends at the deadline of ctx. size is that of its first message, which gets no ID if that
// could make it too large.
func (b *Bucket) newCall(ctx context.Context, op, key string, size int64) *call {
	c := &call{retries: retries{op: op, key: key}, began: time.Now()}
	config := &b.settings.Load().Config
	deadline, bounded := ctx.Deadline()
	size += idRoom + int64(len(b.prefix))
	switch {
	case config.Replicas <= 1 || config.Mirror != nil:
	case config.MaxMsgSize > 0 && size > int64(config.MaxMsgSize):
	case !b.api.heartbeats && size > b.api.nc.MaxPayload():
	case b.serverDeduplicates() && bounded && deadline.Sub(c.began) <= config.Duplicates:
		c.idHeader, c.id, c.deduplicates = headerMsgID, nuid.Next(), true
	default:
		c.idHeader, c.id = headerCallID, nuid.Next()
	}
	return c
}

// serverDeduplicates reports whether retries may share a headerMsgID. Before 2.12.1, nats-server keeps the ID of a
// message that it refuses, or rejects an ID in a batch.
func (b *Bucket) serverDeduplicates() bool {
	return versionAtLeast(b.settings.Load().Config.Metadata[metaVersion], 2, 12, 1)
}

// identify returns h with the call's ID. It modifies h unless that is nil.
func (c *call) identify(h nats.Header) nats.Header {
	if c.idHeader == "" || c.idHeader == headerCallID && !c.onOwnKey {
		return h
	}
	if h == nil {
		h = nats.Header{}
	}
	h[c.idHeader] = []string{c.id}
	return h
}

// refused records the error of an attempt that was sent. r describes the attempt's conditions.
func (c *call) refused(err error, r bucket.Refused) {
	if c.repeatable || !dependsOnLeader(err) {
		return
	}
	if c.match == nil { // the stream's last revision counts a leader's proposals, which may never be committed
		r.Named = namedRevision(err)
	}
	r.Deduplicates = c.deduplicates
	c.attempts, c.refusal, c.refusedAt = c.attempts.After(r), err, time.Now()
	c.duplicate = c.attempts.Open && (c.duplicate || isDuplicate(err))
	c.evidence, c.read = bucket.Evidence{}, keyRead{}
}

// dependsOnLeader reports whether err is a refusal that another leader with the same settings may not give.
func dependsOnLeader(err error) bool {
	switch apiCode(err) {
	case codeMessageTooLarge, codeTTLInvalid, codeTTLDisabled, codeRollupRefused, codeBatchesOff, codeBatchTooLarge,
		codeBatchHeaderRefused, codeSealed:
		return false
	}
	return errors.As(err, new(*APIError))
}

func isDuplicate(err error) bool {
	return apiCode(err) == codeDuplicateInFlight || apiCode(err) == codeDuplicateInBatch
}

// namedRevision returns the revision in the text of a wrong-sequence error, or 0.
func namedRevision(err error) uint64 {
	if apiCode(err) != codeWrongLastSeq {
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

// examine records whose message was read, and returns its headers.
func (c *call) examine(msg storedMsg) nats.Header {
	h := msg.header()
	if c.id != "" && first(h, c.idHeader) == c.id && first(h, headerCancels) == "" {
		c.evidence.Own, c.stored = true, msg.Seq
	}
	return h
}

// examineKey records a read of the key of a call that is onOwnKey.
func (c *call) examineKey(read keyRead) {
	h := c.examine(read.msg)
	c.read = read
	c.follows = c.id != "" && first(h, headerExpectedOf) == "" && // without an ID, a rival's looks like its own
		first(h, headerExpectedSeq) == strconv.FormatUint(c.expect, 10)
	c.evidence.Rival = c.follows && c.expect != 0
}

// complete makes attempts until one is stored or the call fails. attempt sends the call's messages once, and returns
// the revision of the last. With an error, it reports whether another attempt may succeed.
func (b *Bucket) complete(
	ctx context.Context, c *call, attempt func() (seq uint64, again bool, err error),
) (kv.Version, error) {
	for {
		seq, again, failure := attempt()
		if failure == nil {
			return kv.Revision(seq), nil
		}
		if errors.Is(failure, kv.ErrOutcomeUnknown) {
			return kv.Version{}, failure
		}
		if again && !c.evidence.Own {
			if giveUp := c.next(ctx, b, failure); giveUp != nil {
				again, failure = false, giveUp
			}
		}
		resend := bucket.Resend{Deduplicates: c.deduplicates, OnOwnKey: c.onOwnKey, Expected: c.expect}
		if again && !c.evidence.Own && c.attempts.MayResend(resend) {
			continue
		}
		switch fate, why := b.learnFate(ctx, c); {
		case fate == bucket.FateStored:
			return kv.Revision(c.stored + c.rest), nil
		case fate == bucket.FateUnknown:
			return kv.Version{}, c.unknown(why)
		case !again:
			return kv.Version{}, failure
		}
		c.attempts, c.began = bucket.Attempts{}, time.Now()
	}
}

// unknown returns the error of a call whose refusal could not be checked. why is the cause of that, or nil.
func (c *call) unknown(why error) error {
	err := fmt.Errorf("%w: %w", errMaybeDeposed, c.refusal)
	if lost, ok := errors.AsType[*OutcomeUnknownError](why); ok { // of a marker
		why = lost.Err
	}
	if why != nil {
		err = fmt.Errorf("%w; check the refusal: %w", err, bucket.Unclassified(why))
	}
	return &OutcomeUnknownError{Op: c.op, Key: c.key, Err: err}
}

// learnFate collects evidence, the cheapest first, until it decides the fate of the call's attempts.
func (b *Bucket) learnFate(ctx context.Context, c *call) (bucket.Fate, error) {
	for _, collect := range []func(context.Context, *call) error{b.checkSoleLeader, b.readAfterMatch, b.cancel} {
		if c.attempts.Fate(c.evidence) != bucket.FateUnknown {
			break
		}
		if err := collect(ctx, c); err != nil {
			return bucket.FateUnknown, err
		}
	}
	// The read is the weakest evidence, since a message that was stored and has expired leaves no trace.
	if stale := c.read.unproven && c.read.msg.Seq < c.expect; c.read.current && !stale {
		c.evidence.Current, c.evidence.Revision = true, c.read.msg.Seq
		c.evidence.Rival = c.evidence.Rival || c.follows
	}
	return c.attempts.Fate(c.evidence), nil
}

// checkSoleLeader outlasts ctx a little, since contending callers often reach their deadlines between two attempts.
func (b *Bucket) checkSoleLeader(ctx context.Context, c *call) (err error) {
	if c.duplicate { // an attempt was accepted
		return nil
	}
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lateCheck)
		defer cancel()
	}
	c.evidence.SoleLeader, err = b.hadSoleLeader(ctx, bucket.Span{Began: c.began, Ended: c.refusedAt})
	return err
}

// readAfterMatch reads the revision at which a batch with a Match would begin. A marker would make the next Match of
// every other writer fail.
func (b *Bucket) readAfterMatch(ctx context.Context, c *call) error {
	if c.match == nil || !c.deduplicates {
		return nil
	}
	msg, found, err := b.readMessage(ctx, msgGetRequest{Seq: *c.match + 1})
	c.examine(msg)
	c.evidence.Rival = found
	return err
}

// cancel stores a marker with the call's ID, unless an attempt is stored.
func (b *Bucket) cancel(ctx context.Context, c *call) error {
	for sent := 0; c.deduplicates && b.takesMarkers(); sent++ {
		ack, err := b.mark(ctx, sent, nats.Header{headerMsgID: {c.id}, headerCancels: {"1"}})
		switch {
		case err == nil && !ack.Duplicate:
			c.evidence.Cancelled = true
			return nil
		case err == nil && sent == 0:
			c.evidence.Own, c.stored = true, ack.Seq
			return nil
		case err == nil: // the original may be an earlier marker
			msg, _, err := b.readMessage(ctx, msgGetRequest{Seq: ack.Seq})
			c.evidence.Cancelled = first(c.examine(msg), headerCancels) != ""
			return err
		case !b.takesMarkers():
			return nil
		case errors.Is(err, nats.ErrConnectionClosed):
			return err
		case isDuplicate(err): // that would last if an older server leads by now
			if _, err := b.readSettings(ctx); err != nil || !b.serverDeduplicates() {
				return err
			}
		}
		if backoff.Sleep(ctx, backoff.Double(writeWaitFirst, sent, writeWaitMost)) != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
	return nil
}
