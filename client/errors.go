package client

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/nova"
)

// Errors to test for with [errors.Is].
var (
	// ErrFencedOut means that the presented fencing token is not the installed one. Do not retry: only [Client.Fence]
	// changes that.
	ErrFencedOut = errors.New("fenced out")
	// ErrOutcomeUnknown means that the write may have happened, or may still happen: even after a read that does not
	// show it, and after its own retry. To repeat an append without a duplicate, use a conditional one with the same
	// number.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrUnavailable means that nothing was written and a retry may succeed.
	ErrUnavailable = errors.New("unavailable")
	// ErrNotFound means that the stream does not exist, and ErrExists that it already does.
	ErrNotFound = errors.New("stream not found")
	ErrExists   = errors.New("stream exists already")
	// ErrHistoryChanged means that the stream no longer has a record that a read has returned, or that
	// ReadOptions.PreviousTimestamp describes. It has lost its newest records or was created again, and their numbers
	// may belong to other records by now.
	ErrHistoryChanged = errors.New("history changed")
	// ErrNeedsHTTP2 means that a producer can't be opened through an HTTP/1.1 proxy. [Client.Append] works there. The error
	// also matches ErrUnavailable.
	ErrNeedsHTTP2 = errors.New("an append session needs HTTP/2, but the server or a proxy in front of it" +
		" supports only HTTP/1.1 (in nginx, use http2 and grpc_pass;" +
		" in HAProxy, alpn h2 on the bind and server lines with TLS, and proto h2 on a server line without)")
)

// SequenceError is returned for a conditional batch if the tail is not the expected one.
type SequenceError struct {
	// Tail is the committed tail: Tail.SeqNum is the next number to try.
	Tail Tail
	// Resent reports that the batch was sent again after a lost connection, so an earlier attempt may have been
	// appended. If Tail is past the expected number, the record at that number shows whether it was. If Tail is before
	// it, the earlier attempt may still be appended. If Resent is false, nothing was appended.
	Resent bool
}

func (e *SequenceError) Error() string {
	if e.Resent {
		return fmt.Sprintf("the tail is %d; the batch was resent, and an earlier attempt may have been appended", e.Tail.SeqNum)
	}
	return fmt.Sprintf("the tail is %d; "+nova.TextNothingWas+"appended", e.Tail.SeqNum)
}

// InvalidError is returned for invalid input. Retrying does not help.
type InvalidError struct{ Err error }

func (e *InvalidError) Error() string { return e.Err.Error() }
func (e *InvalidError) Unwrap() error { return e.Err }

func invalid(err error) error { return &InvalidError{Err: err} }

// RangeError is returned for a position that is beyond the tail or whose record was removed.
type RangeError struct {
	// First is the position of the oldest retained record, and Tail that of the next one.
	First, Tail Tail
}

func (e *RangeError) Error() string {
	return fmt.Sprintf("out of range: the stream starts at %d and its tail is %d", e.First.SeqNum, e.Tail.SeqNum)
}

// ServerError is a rejection by the server that has no more specific type.
type ServerError struct {
	// Code is the name of the Connect code, such as "permission_denied".
	Code    string
	Message string
}

func (e *ServerError) Error() string { return e.Code + ": " + e.Message }
