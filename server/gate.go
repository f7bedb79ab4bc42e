package server

import (
	"context"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/nova/rpcerr"
)

// Limits of requests that need no token, or have none.
const (
	maxPublicMessage = 4 << 10 // of health and reflection
	anonymousTimeout = 10 * time.Second
	maxHealthWatches = 1000 // that stay open; further ones end like any other request
)

// deadlines bounds the time that a request's body may take and, without a known token, the time of its response. A
// ResponseWriter that is not a connection has no deadlines, so errors are ignored.
func (s *Server) deadlines(next http.Handler) http.Handler {
	watches := newLimiter(maxHealthWatches)
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		c, limit, known := http.NewResponseController(w), 2*s.o.UnaryTimeout, s.hasValidToken(q)
		if !known {
			limit = min(limit, anonymousTimeout)
			if q.URL.Path == "/grpc.health.v1.Health/Watch" && watches.TryAcquire(1) {
				defer watches.Release(1)
			} else {
				_ = c.SetWriteDeadline(time.Now().Add(2 * anonymousTimeout))
			}
		}
		interactive := known && strings.HasPrefix(q.URL.Path, "/grpc.reflection.")
		// net/http lifts the deadline of HTTP/1 at the body's end. Without a body, it would cancel a long read.
		if q.ContentLength != 0 && !interactive {
			_ = c.SetReadDeadline(time.Now().Add(limit))
		}
		next.ServeHTTP(w, q)
	})
}

// hasValidToken reports whether the request has a known token, or the server needs none.
func (s *Server) hasValidToken(q *http.Request) bool {
	return s.o.Auth == nil || s.o.Auth.Knows(q.Header.Get("Authorization"))
}

// authenticated refuses a call without a known token before its body is read. An interceptor can't: Connect decodes a unary
// request first.
func (s *Server) authenticated(method string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if s.hasValidToken(q) {
			next.ServeHTTP(w, q)
			return
		}
		refuse(w, q, node.ErrorOf(s.call(q.Context(), method, q.Header, func(context.Context) error { return errUnauthenticated })))
	})
}

// refuse answers in the request's protocol without waiting for its body.
func refuse(w http.ResponseWriter, q *http.Request, e *nova.Error) {
	if q.ProtoMajor == 1 && q.ContentLength != 0 {
		w.Header().Set("Connection", "close") // otherwise net/http reads the body before it sends the response
	}
	if strings.HasPrefix(q.URL.Path, "/nova.") || strings.HasPrefix(q.URL.Path, "/grpc.") {
		_ = connect.NewErrorWriter().Write(w, q, rpcerr.Encode(e, requestID(q.Context()))) // a client that is gone needs no answer
		return
	}
	writeProblem(w, e)
}
