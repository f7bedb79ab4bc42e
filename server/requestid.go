package server

import (
	"context"
	"net/http"

	"github.com/nats-io/nuid"
)

// RequestIDHeader is the header that identifies a request. The server keeps a client's ID of 1 to 64 characters of A-Z a-z
// 0-9 . _ - : / + =, and otherwise generates one. The ID appears in the response header, in the log, and in errors that an
// operator may need to look up.
const RequestIDHeader = "X-Request-Id"

const maxRequestID = 64

type requestIDKey struct{}

// withRequestID assigns each request its ID.
func withRequestID(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		id := q.Header.Get(RequestIDHeader)
		if !isRequestID(id) {
			id = nuid.Next()
		}
		w.Header().Set(RequestIDHeader, id)
		next.ServeHTTP(w, q.WithContext(context.WithValue(q.Context(), requestIDKey{}, id)))
	})
}

// requestID returns the ID of the context's request, or "".
func requestID(ctx context.Context) string {
	id, _ := ctx.Value(requestIDKey{}).(string)
	return id
}

// isRequestID reports whether id is safe in a log line and a header.
func isRequestID(id string) bool {
	if id == "" || len(id) > maxRequestID {
		return false
	}
	for _, c := range []byte(id) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		case c == '.', c == '_', c == '-', c == ':', c == '/', c == '+', c == '=':
		default:
			return false
		}
	}
	return true
}
