package jsclient

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
)

// This file finds the faults of another account's export that the server does not report.

// codeNoJetStream is the answer to an account without JetStream.
const codeNoJetStream = 10039

// Imports is what is known about the way from an API prefix to its bucket.
type Imports struct {
	WatchLost atomic.Bool // a watch has failed
	Streams   atomic.Bool // a pull request can get several responses
	writes    atomic.Bool // a write was answered
}

// IsDomain reports whether the API prefix is that of the JetStream domain of the stream's server. Otherwise it is
// imported from another account.
func (a API) IsDomain(ctx context.Context, stream string) (bool, error) {
	var info struct {
		Domain string `json:"domain"`
	}
	_, err := a.Send(ctx, "STREAM.INFO."+stream, nil, &info)
	return info.Domain != "" && info.Domain == jsapi.Domain(a.Prefix), err
}

// SingletonError means that the JetStream API is exported with the default response type. It has the stream's name.
type SingletonError string

func (SingletonError) Error() string {
	return "only the first response to a pull request arrives: " +
		"the export of the JetStream API lacks response_type: stream"
}

// Hint returns advice for the operator.
func (e SingletonError) Hint() string {
	return fmt.Sprintf("in the bucket's account, add response_type: stream to the service export that covers %q, "+
		"and reload the server; with nsc, the flag is --response-type Stream",
		"$JS.API.CONSUMER.MSG.NEXT."+string(e)+".>")
}

// StreamsResponses reports whether a request to an idle consumer gets a second heartbeat. After the first it sends
// another request, which expires when the second is overdue. Responses arrive in order, so the result does not depend
// on the speed of the link.
func (a API) StreamsResponses(ctx context.Context, next string) (bool, error) {
	const heartbeat, overdue, expired = 10 * time.Millisecond, 200 * time.Millisecond, "408"
	inbox, responses := a.Conn.NewInbox(), make(chan *nats.Msg, 8)
	first, second := inbox+".1", inbox+".2"
	ctx, stop := natsperm.Watch(ctx, a.Conn, inbox+".*", next)
	defer stop()
	sub, err := a.Conn.Subscribe(inbox+".*", func(m *nats.Msg) {
		select {
		case responses <- m:
		default:
		}
	})
	if err != nil {
		return false, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	reply, body := first, fmt.Appendf(nil, `{"batch":1,"expires":%d,"idle_heartbeat":%d}`, PullExpires, heartbeat)
	for {
		if err := a.Conn.PublishRequest(next, reply, body); err != nil {
			return false, err
		}
		var m *nats.Msg
		select {
		case m = <-responses:
		case <-ctx.Done():
			return false, ctx.Err()
		}
		switch code, text := jsapi.Status(m); {
		case code == jsapi.StatusHeartbeat && reply == first:
			reply, body = second, fmt.Appendf(nil, `{"batch":1,"expires":%d}`, overdue)
		case code == jsapi.StatusHeartbeat:
			return true, nil
		case code == expired && m.Subject == second:
			return false, context.Cause(ctx)
		default:
			return false, fmt.Errorf("status %q %s", code, text)
		}
	}
}

// checkingImport returns request, changed to name the export of the keys if a write gets no answer, none has had one,
// and the imported API answers meanwhile. An import of $JS.API.> also matches the keys under its prefix. So without
// one of their own they reach the API, which ignores them, and the server does not report "no responders".
func (a API) checkingImport(subject string, request natsperm.Requester) natsperm.Requester {
	keys, _ := SplitSubject(strings.TrimPrefix(subject, a.Prefix))
	if keys == "" || a.Reach == nil || !strings.HasPrefix(subject, a.Prefix) || a.Reach.Imports.writes.Load() {
		return request
	}
	stream := StreamPrefix + strings.TrimSuffix(strings.TrimPrefix(keys, SubjectPrefix), ".")
	return func(ctx context.Context, m *nats.Msg) (*nats.Msg, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var imported atomic.Bool
		defer time.AfterFunc(ResendEvery/2, func() {
			domain, err := a.IsDomain(ctx, stream)
			imported.Store(err == nil && !domain)
		}).Stop()
		reply, err := request(ctx, m)
		if err == nil {
			a.Reach.Imports.writes.Store(true)
		} else if errors.Is(err, context.DeadlineExceeded) && imported.Load() && !a.Reach.Imports.writes.Load() {
			err = fmt.Errorf("%w; the JetStream API answers, but no write does; %s", err, natsperm.ExportFor(subject))
		}
		return reply, err
	}
}
