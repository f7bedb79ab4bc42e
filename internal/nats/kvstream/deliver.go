package kvstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file reads a large message through a consumer, which delivers it at its own size. remote.go says when.

// deliverInactive is how long the server keeps the consumer of a read, if its deletion is lost.
const deliverInactive = 10 * time.Second

// readLarge returns the stream leader's message for req, which is zero if there is none.
//
// A cluster places a consumer on any replica, and one that lags would deliver a stale message. So such a replica only
// shows whether the message is small enough to ask the leader. No consumer proves that a key is absent: while the
// server replaces the key's message, it has none to deliver.
func (st *Stream) readLarge(ctx context.Context, req jsclient.MsgGetRequest) (jsclient.StoredMsg, error) {
	var listKey any
	if req.LastFor != "" && !strings.HasSuffix(req.LastFor, ">") {
		listKey = map[string]string{"subjects_filter": req.LastFor}
	}
	for large, patience := false, jsclient.ResendEvery/2; ; {
		info, err := st.API.StreamInfoWith(ctx, st.Name, listKey)
		if err != nil {
			return jsclient.StoredMsg{}, err
		}
		isListed := len(info.State.Subjects) > 0
		anyReplyFits := jsapi.Local(st.API.Conn, info) || st.IsSmall(info.State.Bytes)
		isAbsent := listKey != nil && !isListed
		if anyReplyFits || isAbsent {
			break
		}
		msg, onLeader, err := st.deliver(ctx, info, req, large, patience)
		hasNoOtherWay := errors.Is(err, nats.ErrPermissionViolation) || jsclient.Code(err) == jsclient.CodeConsumerLimit
		if errors.Is(err, jsclient.ErrNoDelivery) {
			patience = min(2*patience, st.Timeout) // the link may only be slow
		} else if err != nil && !hasNoOtherWay {
			return jsclient.StoredMsg{}, err
		} else if onLeader && msg.Seq != 0 {
			return msg, nil
		}
		large = large || !st.IsSmall(msg.Size())
		showsSize := msg.Seq != 0 || !isListed
		seemsSmall := onLeader || !large // a consumer on the leader has found no message
		canAskLeader := err == nil && showsSize && seemsSmall
		if hasNoOtherWay || canAskLeader {
			break
		}
		if err := backoff.Sleep(ctx, WriteWaitFirst); err != nil {
			return jsclient.StoredMsg{}, err
		}
	}
	msg, _, err := st.API.Message(ctx, st.Name, req)
	return msg, err
}

// deliver has a new consumer deliver the message for req, within patience. That is zero if the consumer has none, or if
// needsLeader is set and the consumer is on another replica.
func (st *Stream) deliver(
	ctx context.Context, info *jetstream.StreamInfo, req jsclient.MsgGetRequest, needsLeader bool,
	patience time.Duration,
) (msg jsclient.StoredMsg, onLeader bool, err error) {
	c := st.NewConsumerConfig(&info.Config, kv.AllKeys(), "last")
	c.FilterSubject = req.LastFor
	if req.LastFor == "" {
		c.DeliverPolicy, c.OptStartSeq = "by_start_sequence", req.Seq
		c.FilterSubject = strings.TrimPrefix(req.NextFor, ">")
	}
	if denied := st.consumerDenied.Load(); denied != nil && time.Since(*denied) < jsclient.MaxBackoff {
		return msg, false, nats.ErrPermissionViolation
	}
	nc := st.API.Conn
	sub, err := nc.SubscribeSync(nc.NewInbox() + ".0")
	if err != nil {
		return msg, false, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	c.InactiveThreshold = min(c.InactiveThreshold, deliverInactive)
	state, err := st.API.CreateConsumer(ctx, info, c)
	if errors.Is(err, nats.ErrPermissionViolation) { // the server logs each denial
		st.consumerDenied.Store(new(time.Now()))
	}
	if err != nil {
		return msg, false, fmt.Errorf("create consumer: %w", err)
	}
	consumer := st.Name + "." + state.Name
	defer func() { _ = nc.PublishRequest(st.API.Prefix+"CONSUMER.DELETE."+consumer, nc.NewRespInbox(), nil) }()
	onLeader = state.IsOnLeader(info)
	if needsLeader && !onLeader {
		return msg, false, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, patience, jsclient.ErrNoDelivery)
	defer cancel()
	if msg, err = st.API.PullOne(ctx, consumer, sub); err != nil {
		return msg, false, fmt.Errorf("pull a message: %w", err)
	}
	isOtherRevision := req.LastFor == "" && req.NextFor == "" && msg.Seq != req.Seq
	if msg.Seq < req.Seq || isOtherRevision {
		msg = jsclient.StoredMsg{}
	}
	return msg, onLeader, nil
}
