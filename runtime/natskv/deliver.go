package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file reads one message without closing a leaf node's link.
//
// STREAM.MSG.GET is one request, and the stream leader answers it. But its reply has the message in base64, so for a
// row of 800 kB it exceeds the default max_payload, and a leaf node that receives it closes its link. No request limits
// the size of that reply, and DIRECT.GET adds headers. Only a consumer delivers a message at its own size.
//
// A consumer for each read would be slow, and in a cluster it needs the meta leader. So a read takes one only if
// nothing shows that the message is small: neither the bucket's limit, nor its total size, nor its copy in the site's
// mirror.

const (
	// deliverInactive is how long the server keeps the consumer of a read, if its deletion is lost.
	deliverInactive = 10 * time.Second
	// limitDoubt is how long a bucket's limit is not trusted after a read has gone unanswered.
	limitDoubt = time.Hour
	// mirrorWait is how long a read waits for the site's mirror to catch up, before it takes a consumer.
	mirrorWait = 100 * time.Millisecond
)

// read reads one message from the stream leader. found is false if there is none.
func (b *Bucket) read(ctx context.Context, req msgGetRequest) (msg storedMsg, found bool, err error) {
	info := b.api.reach.lastInfo()
	if b.isOwnRecord(req) || (info != nil && b.anyReplyFits(info)) {
		return b.api.message(ctx, b.stream, req)
	}
	if info != nil && b.limitsValues(info) {
		// A row may be older than the limit. Its reply then closes the link, and must not be asked for again.
		once, cancel := context.WithTimeout(ctx, resendEvery*9/10)
		msg, found, err = b.api.message(once, b.stream, req)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return msg, found, err
		}
		b.limitDoubted.Store(new(time.Now()))
	}
	// A revision's message never changes, so an earlier reading of the bucket's size still bounds it.
	takesAnyKey := req.LastFor == "" && (req.NextFor == "" || req.NextFor == ">")
	if takesAnyKey && info != nil && req.Seq <= info.State.LastSeq && b.isSmall(info.State.Bytes) {
		msg, found, err = b.api.message(ctx, b.stream, msgGetRequest{Seq: req.Seq})
		if found || err != nil || req.NextFor == "" {
			return msg, found, err
		}
	}
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	var listKey any
	if req.LastFor != "" && !strings.HasSuffix(req.LastFor, ">") {
		listKey = map[string]string{"subjects_filter": req.LastFor}
	}
	if info, err = b.api.streamInfoWith(ctx, b.stream, listKey); err != nil {
		return storedMsg{}, false, err
	}
	if listKey != nil && len(info.State.Subjects) == 0 {
		return storedMsg{}, false, nil
	}
	if b.anyReplyFits(info) || b.isSmall(info.State.Bytes) || b.isSmallInMirror(ctx, req, info.State.LastSeq) {
		return b.api.message(ctx, b.stream, req)
	}
	return b.readLarge(ctx, req, info)
}

// isOwnRecord reports whether req asks for a message that fold has written for itself. Those are small.
func (b *Bucket) isOwnRecord(req msgGetRequest) bool {
	key, ok := strings.CutPrefix(req.LastFor+req.NextFor, b.prefix)
	return b.api.heartbeats || (ok && kv.Reserved(key))
}

// anyReplyFits reports whether no message of the stream can close a link.
func (b *Bucket) anyReplyFits(info *jetstream.StreamInfo) bool {
	return side.Describes(info.Config.Description) || jsapi.Local(b.api.nc, info)
}

// limitsValues reports whether the stream accepts only small messages, and no read has gone unanswered lately.
func (b *Bucket) limitsValues(info *jetstream.StreamInfo) bool {
	if doubted := b.limitDoubted.Load(); doubted != nil && time.Since(*doubted) < limitDoubt {
		return false
	}
	return info.Config.MaxMsgSize > 0 && b.isSmall(uint64(info.Config.MaxMsgSize))
}

func (b *Bucket) isSmall(bytes uint64) bool {
	return bytes <= uint64(jsapi.LargestGet(b.api.nc.MaxPayload()))
}

// isSmallInMirror reports whether the mirror through which b was found shows that the reply to req is small. The
// mirror must have reached the revision last.
func (b *Bucket) isSmallInMirror(ctx context.Context, req msgGetRequest, last uint64) bool {
	m := b.mirror
	if m == nil || !m.opened.Load() || m.filtered.Load() || m.prefix != b.prefix {
		return false
	}
	giveUp := time.Now().Add(mirrorWait)
	for tries := 0; ; tries++ {
		info, err := m.api.streamInfo(ctx, m.stream)
		if err != nil {
			return false
		}
		if info.State.LastSeq >= last {
			break
		}
		if time.Now().After(giveUp) || backoff.Sleep(ctx, backoff.Double(writeWaitFirst, tries, mirrorWait)) != nil {
			return false
		}
	}
	msg, _, err := m.read(ctx, req)
	return err == nil && b.isSmall(msg.size())
}

// readLarge is read for a message that may be large. A cluster places a consumer on any replica, and one that lags
// would deliver a stale message. So such a replica only shows whether the message is small enough to ask the leader.
func (b *Bucket) readLarge(
	ctx context.Context, req msgGetRequest, info *jetstream.StreamInfo,
) (storedMsg, bool, error) {
	c := b.newConsumerConfig(&info.Config, kv.AllKeys(), "last")
	c.FilterSubject = req.LastFor
	if req.LastFor == "" {
		c.DeliverPolicy, c.OptStartSeq = "by_start_sequence", req.Seq
		c.FilterSubject = strings.TrimPrefix(req.NextFor, ">")
	}
	isLeader := func(server string) bool {
		return info.Config.Replicas <= 1 || info.Cluster == nil || server == info.Cluster.Leader
	}
	for large, patience := false, resendEvery/2; ; {
		wanted := func(server string) bool { return !large || isLeader(server) }
		msg, server, err := b.deliver(ctx, info, c, wanted, patience)
		if exact := req.LastFor == "" && req.NextFor == ""; msg.Seq < req.Seq || (exact && msg.Seq != req.Seq) {
			msg = storedMsg{}
		}
		switch {
		case errors.Is(err, errNoDelivery) && backoff.Sleep(ctx, writeWaitFirst) == nil:
			patience = min(2*patience, b.cfg.Timeout) // the link may only be slow
		case errors.Is(err, nats.ErrPermissionViolation), apiCode(err) == codeConsumerLimit:
			return b.api.message(ctx, b.stream, req) // such a user has no other way to read
		case err == nil && msg.Seq == 0 && req.NextFor != "" && !large: // only this request waits for a batch to end
			return b.api.message(ctx, b.stream, req)
		case err != nil || isLeader(server):
			return msg, msg.Seq != 0, err
		case !large && b.isSmall(msg.size()):
			return b.api.message(ctx, b.stream, req)
		default:
			large = true
		}
		if info, err = b.api.streamInfo(ctx, b.stream); err != nil { // the leader may have changed
			return storedMsg{}, false, err
		}
	}
}

// errNoDelivery means that a pull request or its response was dropped. In a cluster, either can overtake the interest
// in it.
var errNoDelivery = errors.New("the consumer has delivered nothing")

// deliver returns the first message of a new consumer, and the name of the consumer's server. The message is zero if
// there is none, or if wanted returns false for that server. patience bounds the wait for it.
func (b *Bucket) deliver(
	ctx context.Context, info *jetstream.StreamInfo, c consumerConfig, wanted func(server string) bool,
	patience time.Duration,
) (msg storedMsg, server string, err error) {
	if denied := b.consumerDenied.Load(); denied != nil && time.Since(*denied) < maxBackoff {
		return msg, "", nats.ErrPermissionViolation
	}
	nc := b.api.nc
	sub, err := nc.SubscribeSync(nc.NewInbox() + ".0")
	if err != nil {
		return msg, "", err
	}
	defer func() { _ = sub.Unsubscribe() }()
	c.InactiveThreshold = min(c.InactiveThreshold, deliverInactive)
	state, err := b.api.createConsumer(ctx, info, c)
	if errors.Is(err, nats.ErrPermissionViolation) { // the server logs each denial
		b.consumerDenied.Store(new(time.Now()))
	}
	if err != nil {
		return msg, "", fmt.Errorf("create consumer: %w", err)
	}
	consumer, server := b.stream+"."+state.Name, state.Cluster.Leader
	defer func() { _ = nc.PublishRequest(b.api.prefix+"CONSUMER.DELETE."+consumer, nc.NewRespInbox(), nil) }()
	if state.NumPending == 0 || !wanted(server) {
		return msg, server, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errNoDelivery)
	defer cancel()
	if msg, err = b.api.pullOne(ctx, consumer, sub); err != nil {
		err = fmt.Errorf("pull a message: %w", err)
	}
	return msg, server, err
}

// pullOne has a consumer deliver one message to sub. That is zero if the consumer has none.
func (a api) pullOne(ctx context.Context, consumer string, sub *nats.Subscription) (storedMsg, error) {
	const noMessages = "404"
	next := a.prefix + "CONSUMER.MSG.NEXT." + consumer
	ctx, stop := natsperm.Watch(ctx, a.nc, next)
	defer stop()
	if err := a.nc.PublishRequest(next, sub.Subject, []byte(`{"batch":1,"no_wait":true}`)); err != nil {
		return storedMsg{}, err
	}
	m, err := sub.NextMsgWithContext(ctx)
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return storedMsg{}, errNoDelivery
	case err != nil:
		return storedMsg{}, cmp.Or(context.Cause(ctx), err)
	}
	if ack, ok := new(jsapi.AckParser).Parse(m.Reply); ok {
		at := time.Unix(0, ack.UnixNano)
		return storedMsg{Subject: m.Subject, Seq: ack.StreamSeq, Data: m.Data, Time: at, delivered: m.Header}, nil
	}
	if code, text := jsapi.Status(m); code != noMessages {
		return storedMsg{}, fmt.Errorf("%w: status %s %s", errNoDelivery, code, text)
	}
	return storedMsg{}, nil
}
