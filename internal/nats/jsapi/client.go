package jsapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// RequestTimeout bounds one attempt. A cluster does not answer for a stream that is electing its leader.
	RequestTimeout = 5 * time.Second
	// CommandTries is Client.Tries for a command. The pauses between them outlast an election or a restart.
	CommandTries = 6
	// patience is the time after which a failed attempt is the last one.
	patience = 20 * time.Second

	codeClusterUnavailable jetstream.ErrorCode = 10008
)

// ErrUnparsable means that a reply is not JSON.
var ErrUnparsable = errors.New("the answer can't be parsed")

// Send sends a request and returns its reply. It is natsperm.Request, whose package imports this one.
type Send func(context.Context, *nats.Conn, *nats.Msg) (*nats.Msg, error)

// Client sends requests to the JetStream API. A refusal is a *jetstream.APIError.
type Client struct {
	JS   jetstream.JetStream
	Send Send
	// Tries is how often a read is sent while it gets no answer. Zero means once, which suits a node's background
	// task, since that tries again at the pace of its fleet.
	Tries int
	// GaveUp, if not nil, is set once a read has used up its tries. Later reads are then sent once, so that a command
	// waits only once for a cluster that is down.
	GaveUp *atomic.Bool
	// RepeatsChanges treats every request as a read. Set it only if all of them are idempotent.
	RepeatsChanges bool
}

// Request sends body as JSON to a subject of the API, and decodes the reply into out. Both may be nil.
func (c Client) Request(ctx context.Context, subject string, body, out any) (err error) {
	m := &nats.Msg{Subject: Prefix(c.JS) + subject}
	if body != nil {
		if m.Data, err = json.Marshal(body); err != nil {
			return err
		}
	}

	if !c.RepeatsChanges && !isRead(subject) {
		return c.Exchange(ctx, m, out)
	}
	return c.Retry(ctx, func(ctx context.Context) error { return c.exchange(ctx, m, out) })
}

// isRead reports whether a request to a subject of the API changes nothing.
func isRead(subject string) bool {
	begins := func(prefix string) bool { return strings.HasPrefix(subject, prefix) }
	return slices.ContainsFunc([]string{"INFO", "STREAM.INFO.", "STREAM.LIST", "STREAM.MSG.GET."}, begins)
}

// Exchange sends a message once, and decodes the reply into out, which may be nil.
func (c Client) Exchange(ctx context.Context, m *nats.Msg, out any) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()

	return c.exchange(ctx, m, out)
}

func (c Client) exchange(ctx context.Context, m *nats.Msg, out any) error {
	reply, err := c.Send(ctx, c.JS.Conn(), m)
	if err != nil {
		return err
	}

	var refusal struct{ Error *jetstream.APIError }
	switch err := json.Unmarshal(reply.Data, &refusal); {
	case err != nil:
		return fmt.Errorf("request %s: %w: %w", m.Subject, ErrUnparsable, err)
	case refusal.Error != nil:
		return refusal.Error
	case out == nil:
		return nil
	}
	return json.Unmarshal(reply.Data, out)
}

// Retry calls read until it gets an answer, at most c.Tries times, and returns its last error. Each call has
// RequestTimeout.
func (c Client) Retry(ctx context.Context, read func(context.Context) error) error {
	began := time.Now()
	for try := 1; ; try++ {
		attempt, cancel := context.WithTimeout(ctx, RequestTimeout)
		err := read(attempt)
		cancel()

		if !isUnanswered(err) || c.JS.Conn().IsClosed() {
			return err
		}

		isLast := try >= c.Tries || time.Since(began) >= patience
		if isLast && c.GaveUp != nil {
			c.GaveUp.Store(true)
		}
		if isLast || (c.GaveUp != nil && c.GaveUp.Load()) {
			return err
		}
		if backoff.Sleep(ctx, time.Duration(try)*time.Second) != nil {
			return err
		}
	}
}

// isUnanswered reports whether err is what a request gets during an election or a restart. A denied permission is not,
// nor is nats.ErrNoResponders, which means that there is no JetStream.
func isUnanswered(err error) bool {
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refusal.ErrorCode == codeClusterUnavailable
	}

	isDown := errors.Is(err, nats.ErrDisconnected) || errors.Is(err, nats.ErrReconnectBufExceeded)
	return isDown || errors.Is(err, context.DeadlineExceeded)
}
