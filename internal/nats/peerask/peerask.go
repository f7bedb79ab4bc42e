// Package peerask sends a request to the running nodes of a bucket.
package peerask

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
)

// Subject returns that of a group of nodes. It names the log, since the nodes of a mirror or of a former log have no
// use for each other's rows.
func Subject(bucket, series string, log int64, group string) string {
	return fmt.Sprintf("%s%s_%d_%s", natsperm.ExportAsk(bucket), series, log, group)
}

// Ending says how a request has ended without an error.
type Ending uint8

const (
	Answered Ending = iota
	// Nobody listens. Silence means that somebody does, who may be a peer that hangs, or only a tool.
	Nobody
	Silence
)

// Request sends a message, and passes the replies to take until that returns true, or until the next one takes longer
// than patience. It avoids SubscribeSync, which allocates half a megabyte.
func Request(
	ctx context.Context, nc *nats.Conn, msg *nats.Msg, patience time.Duration, take func(*nats.Msg) (last bool),
) (Ending, error) {
	permitted, stop := natsperm.Watch(ctx, nc, msg.Subject, msg.Reply)
	defer stop()
	replies, ended, closed := make(chan *nats.Msg), make(chan struct{}), make(chan struct{})
	defer close(ended)

	sub, err := nc.Subscribe(msg.Reply, func(m *nats.Msg) {
		select {
		case replies <- m:
		case <-ended:
		}
	})
	if err != nil {
		return Silence, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	sub.SetClosedHandler(func(string) { close(closed) })
	if err := nc.PublishMsg(msg); err != nil {
		return Silence, err
	}

	for {
		select {
		case m := <-replies:
			if code, _ := jsapi.Status(m); code == jsapi.StatusNoResponders {
				return Nobody, ctx.Err()
			}
			if take(m) {
				return Answered, nil
			}
		case <-closed:
			return Silence, nats.ErrConnectionClosed
		case <-permitted.Done():
			return Silence, natsperm.Cause(permitted, permitted.Err())
		case <-time.After(patience):
			if !nc.IsConnected() {
				return Silence, context.DeadlineExceeded
			}
			return Silence, nil
		}
	}
}
