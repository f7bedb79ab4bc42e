package client

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/rpcerr"
)

// Codes of failures that no server reported.
const (
	codeProtocol    nova.Code = "protocol"    // the response violates the protocol
	codeInterrupted nova.Code = "interrupted" // the call was canceled, timed out or was cut off
)

// classify converts an error of the transport or of a server. All decisions on retries and outcomes start here.
func classify(err error) *nova.Error {
	e := &nova.Error{Code: codeInterrupted, Err: errors.New(messageOf(err))}
	var input *InvalidError
	switch rpc, isRPC := errors.AsType[*connect.Error](err); {
	case errors.As(err, new(*protocolError)):
		e.Code = codeProtocol
	case errors.As(err, &input): // it was not sent
		e.Code, e.Err = nova.CodeInvalid, input.Err
	case notSent(err):
		return nova.NotWritten(e.Err)
	case !isRPC:
		e.Code = nova.CodeInternal
	case connect.IsWireError(err):
		return rpcerr.Decode(rpc)
	case proxyRefusal(rpc) != nil:
		e.Code, e.Err = nova.CodeInvalid, proxyRefusal(rpc)
	case rpc.Code() == connect.CodeInvalidArgument: // a response that can't be decoded
		e.Code = codeProtocol
	case rpc.Code() == connect.CodeUnavailable:
		e.Code = nova.CodeUnavailable
	}
	return e
}

// proxyRefusal returns the reason if a proxy has refused a request for its size, and otherwise nil. The server has
// then not got the whole request. A session gets such a status only instead of opening, so before its first batch.
//
// Connect reports the HTTP status only as text.
func proxyRefusal(e *connect.Error) error {
	switch status, _, _ := strings.Cut(strings.TrimPrefix(e.Message(), "HTTP status "), " "); status {
	case "413":
		return nova.ErrProxyLimit
	case "414", "431":
		return fmt.Errorf("a proxy refused the request's headers as too large (HTTP %s), "+
			"so "+nova.TextNothingWas+"written; "+
			"raise its limit (in nginx, large_client_header_buffers; in HAProxy, tune.bufsize)", status)
	}
	return nil
}

// temporary reports whether another attempt may succeed.
func temporary(e *nova.Error) bool {
	return e.Outcome == nova.NothingWritten || e.Code == nova.CodeUnavailable || e.Code == nova.CodeDeadline
}

// rejection returns the exported error for a failure that no retry changes, or nil.
func rejection(e *nova.Error) error {
	switch e.Code {
	case nova.CodeOutOfRange:
		return &RangeError{First: Tail(e.First), Tail: Tail(e.Tail)}
	case nova.CodeHistoryChanged:
		return withKind(ErrHistoryChanged, e.Error(), nil)
	case nova.CodeInvalid:
		return invalid(e.Err)
	case nova.CodeNotFound:
		return withKind(ErrNotFound, e.Error(), nil)
	case nova.CodeExists:
		return withKind(ErrExists, e.Error(), nil)
	case nova.CodePermissionDenied, nova.CodeUnauthenticated, nova.CodeUnimplemented, nova.CodeDataLoss:
		return &ServerError{Code: string(e.Code), Message: e.Error()}
	}
	return nil
}

// writeError converts the error of a write. The outcome is unknown unless the request was never sent, was rejected, or the
// server reports that nothing was written. For a resent batch none of these rules out the earlier attempt.
func writeError(err error, resent bool) error {
	e := classify(err)
	switch rejected := rejection(e); {
	case e.Code == nova.CodeMissed:
		return &SequenceError{Tail: Tail(e.Tail), Resent: resent}
	case e.Code == nova.CodeFenced:
		return &FenceError{Installed: e.Installed, Resent: resent}
	case resent:
	case rejected != nil:
		return rejected
	case notSent(err):
		return withKind(ErrUnavailable, e.Error(), err)
	case e.Outcome == nova.NothingWritten:
		return withKind(ErrUnavailable, messageOf(err), err)
	}
	return withKind(ErrOutcomeUnknown, e.Err.Error(), err)
}

// readError converts the error of a call that changes nothing.
func readError(err error) error {
	e := classify(err)
	if temporary(e) {
		return withKind(ErrUnavailable, e.Err.Error(), err)
	}
	return cmp.Or(rejection(e), err)
}

// resumable reports whether a read that failed with err can continue on a new connection.
func resumable(err error) bool {
	e := classify(err)
	return temporary(e) || e.Code == codeInterrupted
}

// openError converts the error of a session that ended or failed to open. It matches ErrUnavailable only if reconnecting may help.
func openError(err error) error {
	e := classify(err)
	switch rejected := rejection(e); {
	case e.Code == codeProtocol:
		return err
	case e.Code == nova.CodeFenced:
		return &FenceError{Installed: e.Installed}
	case rejected != nil && e.Code != nova.CodeOutOfRange:
		return rejected
	}
	return withKind(ErrUnavailable, e.Err.Error(), err)
}

// permanent reports whether a result of openError rules out reconnecting.
func permanent(err error) bool { return !errors.Is(err, ErrUnavailable) }

// kindError matches a sentinel and, if there is one, a cause.
type kindError struct {
	text    string
	wrapped []error
}

func (e *kindError) Error() string   { return e.text }
func (e *kindError) Unwrap() []error { return e.wrapped }

func withKind(kind error, reason string, cause error) error {
	e := &kindError{kind.Error(), []error{kind}}
	if reason != "" && reason != e.text {
		e.text += ": " + reason
	}
	if cause != nil {
		e.wrapped = append(e.wrapped, cause)
	}
	return e
}

// messageOf returns the text of err without the name of its Connect code.
func messageOf(err error) string {
	if e, ok := errors.AsType[*connect.Error](err); ok {
		return e.Message()
	}
	return err.Error()
}
