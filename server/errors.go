package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
)

var (
	errUnauthenticated = nova.Errorf(nova.CodeUnauthenticated, "a known bearer token is needed")
	errForbidden       = nova.Errorf(nova.CodePermissionDenied, "the "+nova.TextToken+" does not allow this")
	errCrossOrigin     = nova.Errorf(nova.CodePermissionDenied, "cross-origin request denied")
	errNotJSON         = nova.Errorf(nova.CodeMediaType, "the body must have Content-Type: application/json")
	errShutdown        = nova.NotWritten(errors.New("this node is shutting down; try another"))
	errRevoked         = nova.NotWritten(errors.New("the bearer token was removed or has lost a permission"))
)

// busy returns the error for a request that would exceed a limit of the server.
func busy(limit int64, unit string) error {
	return &nova.Error{Code: nova.CodeBusy, Outcome: nova.NothingWritten, Err: fmt.Errorf("the server is busy: its limit is %d %s", limit, unit)}
}

// ownDeadline marks a deadline that is not the caller's as a NATS timeout, which clients may retry.
func ownDeadline(caller context.Context, err error) error {
	if errors.Is(err, context.DeadlineExceeded) && caller.Err() == nil {
		return fmt.Errorf("%w: %w", nats.ErrTimeout, err)
	}
	return err
}

var httpStatus = map[nova.Code]int{
	nova.CodeInvalid:          http.StatusBadRequest,
	nova.CodeUnauthenticated:  http.StatusUnauthorized,
	nova.CodePermissionDenied: http.StatusForbidden,
	nova.CodeNotFound:         http.StatusNotFound,
	nova.CodeMethod:           http.StatusMethodNotAllowed,
	nova.CodeExists:           http.StatusConflict,
	nova.CodeHistoryChanged:   http.StatusConflict,
	nova.CodeFenced:           http.StatusPreconditionFailed,
	nova.CodeMissed:           http.StatusPreconditionFailed,
	nova.CodeTooLarge:         http.StatusRequestEntityTooLarge,
	nova.CodeMediaType:        http.StatusUnsupportedMediaType,
	nova.CodeOutOfRange:       http.StatusRequestedRangeNotSatisfiable,
	nova.CodeBusy:             http.StatusTooManyRequests,
	nova.CodeCanceled:         499, // nginx's "client closed request"
	nova.CodeUnavailable:      http.StatusServiceUnavailable,
	nova.CodeDeadline:         http.StatusServiceUnavailable,
}

func statusOf(e *nova.Error) int { return cmp.Or(httpStatus[e.Code], http.StatusInternalServerError) }

// problemJSON is the body of every error response.
type problemJSON struct {
	Code         string        `json:"code"`
	Message      string        `json:"message"`
	Tail         *positionJSON `json:"tail,omitempty"`
	First        *positionJSON `json:"first,omitempty"`
	FencingToken *string       `json:"fencing_token,omitempty"`
	Outcome      string        `json:"outcome,omitempty"`
	RequestID    string        `json:"request_id,omitempty"`
}

func problemJSONOf(w http.ResponseWriter, e *nova.Error) problemJSON {
	out := problemJSON{Code: string(e.Code), Message: e.Error(), Outcome: e.Outcome, RequestID: w.Header().Get(RequestIDHeader)}
	switch e.Code {
	case nova.CodeFenced:
		out.FencingToken = &e.Installed
	case nova.CodeMissed:
		out.Tail = new(jsonOf(e.Tail))
	case nova.CodeOutOfRange:
		out.First, out.Tail = new(jsonOf(e.First)), new(jsonOf(e.Tail))
	}
	return out
}

func writeProblem(w http.ResponseWriter, e *nova.Error) {
	if e.Code == nova.CodeUnauthenticated {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	writeJSON(w, statusOf(e), problemJSONOf(w, e))
}
