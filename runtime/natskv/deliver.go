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
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file reads a large message through a consumer, which delivers it at its own size. remote.go says when.

// deliverInactive is how long the server keeps the consumer of a read, if its deletion is lost.
const deliverInactive = 10 * time.Second

// errNoDelivery means that a pull request or its response was dropped. In a cluster, either can overtake the interest
// in it.
var errNoDelivery = errors.New("the consumer has delivered nothing")

// readLarge returns the stream leader's message for req, which is zero if there is none.
//
// A cluster places a consumer on any replica, and one that lags would deliver a stale message. So such a replica only
// shows whether the message is small enough to ask the leader. No consumer proves that a key is absent: while the
// server replaces the key's message, it has none to deliver.
func (b *Bucket) readLarge(ctx context.Context, req msgGetRequest) (storedMsg, error) {
	var listKey any
	if req.LastFor != "" && !strings.HasSuffix(req.LastFor, ">") {
		listKey = map[string]string{"subjects_filter": req.LastFor}
	}
	for large, patience := false, resendEvery/2; ; {
		info, err := b.api.streamInfoWith(ctx, b.stream, listKey)
		if err != nil {
			return storedMsg{}, err
		}
		isListed := len(info.State.Subjects) > 0
		anyReplyFits := jsapi.Local(b.api.nc, info) || b.isSmall(info.State.Bytes)
		if anyReplyFits || (listKey != nil && !isListed) {
			break
		}
		msg, onLeader, err := b.deliver(ctx, info, req, large, patience)
		hasNoOtherWay := errors.Is(err, nats.ErrPermissionViolation) || apiCode(err) == codeConsumerLimit
		if errors.Is(err, errNoDelivery) {
			patience = min(2*patience, b.cfg.Timeout) // the link may only be slow
		} else if err != nil && !hasNoOtherWay {
			return storedMsg{}, err
		} else if onLeader && msg.Seq != 0 {
			return msg, nil
		}
		large = large || !b.isSmall(msg.size())
		showsSize := msg.Seq != 0 || !isListed
		if hasNoOtherWay || (err == nil && showsSize && (onLeader || !large)) {
			break
		}
		if err := backoff.Sleep(ctx, writeWaitFirst); err != nil {
			return storedMsg{}, err
		}
	}
	msg, _, err := b.api.message(ctx, b.stream, req)
	return msg, err
}

// deliver has a new consumer deliver the message for req, within patience. That is zero if the consumer has none, or if
// needsLeader is set and the consumer is on another replica.
func (b *Bucket) deliver(
	ctx context.Context, info *jetstream.StreamInfo, req msgGetRequest, needsLeader bool, patience time.Duration,
) (msg storedMsg, onLeader bool, err error) {
	c := b.newConsumerConfig(&info.Config, kv.AllKeys(), "last")
	c.FilterSubject = req.LastFor
	if req.LastFor == "" {
		c.DeliverPolicy, c.OptStartSeq = "by_start_sequence", req.Seq
		c.FilterSubject = strings.TrimPrefix(req.NextFor, ">")
	}
	if denied := b.consumerDenied.Load(); denied != nil && time.Since(*denied) < maxBackoff {
		return msg, false, nats.ErrPermissionViolation
	}
	nc := b.api.nc
	sub, err := nc.SubscribeSync(nc.NewInbox() + ".0")
	if err != nil {
		return msg, false, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	c.InactiveThreshold = min(c.InactiveThreshold, deliverInactive)
	state, err := b.api.createConsumer(ctx, info, c)
	if errors.Is(err, nats.ErrPermissionViolation) { // the server logs each denial
		b.consumerDenied.Store(new(time.Now()))
	}
	if err != nil {
		return msg, false, fmt.Errorf("create consumer: %w", err)
	}
	consumer := b.stream + "." + state.Name
	defer func() { _ = nc.PublishRequest(b.api.prefix+"CONSUMER.DELETE."+consumer, nc.NewRespInbox(), nil) }()
	onLeader = info.Config.Replicas <= 1 || info.Cluster == nil || state.Cluster.Leader == info.Cluster.Leader
	if needsLeader && !onLeader {
		return msg, false, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errNoDelivery)
	defer cancel()
	if msg, err = b.api.pullOne(ctx, consumer, sub); err != nil {
		return msg, false, fmt.Errorf("pull a message: %w", err)
	}
	if exact := req.LastFor == "" && req.NextFor == ""; msg.Seq < req.Seq || (exact && msg.Seq != req.Seq) {
		msg = storedMsg{}
	}
	return msg, onLeader, nil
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
