package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect"
)

// singleAttempt disables the automatic retries of net/http, so that a call is one attempt. With the default transport it also detects
// requests that were never sent.
type singleAttempt struct {
	connect.HTTPClient
	own bool
}

func (c singleAttempt) Do(q *http.Request) (*http.Response, error) {
	q.GetBody = nil
	if m, ok := q.Context().Value(corkKey{}).(*cork); ok {
		q.Body = m.coalesce(q.Body)
	}
	var begun atomic.Bool // set before the first byte is written
	if c.own {
		q = q.WithContext(httptrace.WithClientTrace(q.Context(), &httptrace.ClientTrace{
			WroteHeaderField: func(string, []string) { begun.Store(true) },
		}))
	}
	r, err := c.send(q)
	switch {
	case err == nil:
	case crossedGoAway(err):
		err = &notSentError{errors.New("the server or a proxy is closing the connection")}
	case c.own && !begun.Load():
		if within := new(url.Error); errors.As(err, &within) {
			err = within.Err // Connect drops any wrapper around a url.Error
		}
		err = &notSentError{err}
	}
	return r, err
}

// crossedGoAway reports whether a request has crossed the GOAWAY of a server that stops. HTTP/2 guarantees that the
// server ignores such a request. net/http tells that only in the error's text.
func crossedGoAway(err error) bool {
	return strings.Contains(err.Error(), "[http2: Transport received Server's graceful shutdown GOAWAY]")
}

// send recognizes the answer to a session that a proxy has passed on as HTTP/1.1.
func (c singleAttempt) send(q *http.Request) (*http.Response, error) {
	if cancel, ok := q.Context().Value(silenceKey{}).(context.CancelCauseFunc); ok {
		return c.follow(q, cancel)
	}
	r, err := c.HTTPClient.Do(q)
	if err == nil && r.StatusCode == http.StatusHTTPVersionNotSupported && isSession(q) {
		_ = q.Body.Close() // closing the response waits for the request
		_ = r.Body.Close()
		return nil, ErrNeedsHTTP2
	}
	return r, err
}

// notSentError marks a request of which no byte was sent, or which the server has ignored.
type notSentError struct{ err error }

func (e *notSentError) Error() string { return e.err.Error() }
func (e *notSentError) Unwrap() error { return e.err }

// notSent reports whether a request certainly reached no server. With a custom HTTP client, only a failed dial or a
// GOAWAY proves that.
func notSent(err error) bool {
	var dial *net.OpError
	return errors.As(err, new(*notSentError)) || errors.As(err, &dial) && dial.Op == "dial"
}
