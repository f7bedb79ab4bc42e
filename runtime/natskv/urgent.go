package natskv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/hedge"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/runtime/kv"
)

// This file sends the requests of a heartbeat, which pace.Urgent marks, through package hedge. The code that leads here must not
// call a method of the connection, since those block during a dial or an upload.

// errSentTwice means that one copy of a write was refused, and the other may have been stored.
var errSentTwice = fmt.Errorf("the write was sent on two connections: %w", nats.ErrDisconnected)

// useHedging prepares the buckets for urgent requests. They have one connection.
func useHedging(buckets ...*Bucket) {
	line := hedge.Of(buckets[0].api.nc)
	for _, b := range buckets {
		b.api.line.Store(line)
	}
}

func (a api) isUrgent(ctx context.Context) bool { return pace.Urgency(ctx) > 0 && a.line.Load() != nil }

// exchange sends one message and waits for the reply. It may send an urgent read or heartbeat twice.
func (a api) exchange(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
	if !a.isUrgent(ctx) {
		return a.exchangeOnce(ctx, msg)
	}
	isRead := strings.HasPrefix(msg.Subject, a.prefix+"STREAM.MSG.GET.") || strings.HasPrefix(msg.Subject, a.prefix+"STREAM.INFO.")
	isBeat := a.heartbeats && strings.HasPrefix(strings.TrimPrefix(msg.Subject, a.prefix), subjectPrefix)
	if !isRead && !isBeat {
		return a.exchangeOnce(ctx, msg)
	}
	own := &nats.Msg{Subject: msg.Subject, Header: maps.Clone(msg.Header), Data: bytes.Clone(msg.Data)} // a copy may be sent after the return
	reply, twice, err := a.line.Load().Request(ctx, pace.Urgency(ctx), func(ctx context.Context, nc *nats.Conn) (*nats.Msg, error) {
		return api{nc: nc}.exchangeOnce(ctx, own)
	})
	if isBeat && twice && isRefusal(reply, err) {
		return nil, errSentTwice
	}
	return reply, err
}

// isRefusal reports whether the result of a write says that nothing was stored.
func isRefusal(reply *nats.Msg, err error) bool {
	if err != nil {
		return !isNoAnswer(err)
	}
	var ack struct {
		Error *APIError `json:"error"`
	}
	return json.Unmarshal(reply.Data, &ack) == nil && ack.Error != nil
}

// writeBeat is write. Behind a download, a write is stored and only its answer is late, so its copy conflicts with it. If the key
// has the value then, writeBeat stores it once more, for an acknowledgement that is known to be of this call.
func (h *heartbeats) writeBeat(ctx context.Context, name string, op kv.BatchOp) (kv.Version, error) {
	v, unknown := h.write(ctx, name, op)
	if !errors.Is(unknown, errSentTwice) {
		return v, unknown
	}
	now, found, err := h.entry(ctx, op.Key)
	if err != nil || !found || !bytes.Equal(now.Value, op.Value) {
		return kv.Version{}, unknown
	}
	op.Kind, op.At = kv.BatchUpdate, now.Version
	if v, err = h.write(ctx, name, op); err != nil {
		return kv.Version{}, unknown
	}
	return v, nil
}

// reconnects returns the connection's count of reconnects, or 0 for a heartbeat bucket.
func (a api) reconnects() uint64 {
	if a.heartbeats {
		return 0
	}
	return a.nc.Stats().Reconnects
}
