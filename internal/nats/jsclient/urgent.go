package jsclient

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/sys/pace"
)

// This file sends the requests of a heartbeat, which pace.Urgent marks, through package hedge. The code that leads here
// must not call a method of the connection, since those block during a dial or an upload.

// ErrSentTwice means that one copy of a write was refused, and the other may have been stored.
var ErrSentTwice = fmt.Errorf("the write was sent on two connections: %w", nats.ErrDisconnected)

func (a API) IsUrgent(ctx context.Context) bool { return pace.Urgency(ctx) > 0 && a.Line.Load() != nil }

// Exchange sends one message and waits for the reply. It may send an urgent read or heartbeat twice.
func (a API) Exchange(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
	if !a.IsUrgent(ctx) {
		return a.exchangeOnce(ctx, msg)
	}
	isRead := strings.HasPrefix(msg.Subject, a.Prefix+"STREAM.MSG.GET.") ||
		strings.HasPrefix(msg.Subject, a.Prefix+"STREAM.INFO.")
	isBeat := a.Heartbeats && strings.HasPrefix(strings.TrimPrefix(msg.Subject, a.Prefix), SubjectPrefix)
	if !isRead && !isBeat {
		return a.exchangeOnce(ctx, msg)
	}
	// The line may still send the message after this function has returned.
	own := &nats.Msg{Subject: msg.Subject, Header: maps.Clone(msg.Header), Data: bytes.Clone(msg.Data)}
	send := func(ctx context.Context, nc *nats.Conn) (*nats.Msg, error) {
		return API{Conn: nc}.exchangeOnce(ctx, own)
	}
	reply, twice, err := a.Line.Load().Request(ctx, pace.Urgency(ctx), send)
	if isBeat && twice && isRefusal(reply, err) {
		return nil, ErrSentTwice
	}
	return reply, err
}

// isRefusal reports whether the result of a write says that nothing was stored.
func isRefusal(reply *nats.Msg, err error) bool {
	if err != nil {
		return !IsNoAnswer(err)
	}
	var ack struct {
		Error *Refusal `json:"error"`
	}
	return json.Unmarshal(reply.Data, &ack) == nil && ack.Error != nil
}

// Reconnects returns the connection's count of reconnects, or 0 for a heartbeat bucket.
func (a API) Reconnects() uint64 {
	if a.Heartbeats {
		return 0
	}
	return a.Conn.Stats().Reconnects
}
