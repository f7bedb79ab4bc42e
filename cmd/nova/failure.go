package main

import (
	"context"
	"errors"
	"net"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
)

// exitLost is the exit code for a sequence number or fencing token that does not match.
const exitLost = 4

// codeOf returns the exit code for an error.
func codeOf(err error) int {
	var coded *cli.Error
	var bad *client.InvalidError
	var seq *client.SequenceError
	switch {
	case errors.Is(err, errInterrupted):
		return cli.ExitFailed
	case errors.As(err, &coded):
		return coded.Code
	case errors.As(err, &seq), errors.Is(err, client.ErrFencedOut):
		return exitLost
	case errors.As(err, &bad), errors.As(err, new(*inputError)):
		if part := new(partialError); errors.As(err, &part) && part.done.Records > 0 {
			return cli.ExitFailed // cli.ExitUsage says that nothing was changed
		}
		return cli.ExitUsage
	case isUnreachable(err):
		return cli.ExitUnreachable
	}
	return cli.ExitFailed
}

func isUnreachable(err error) bool {
	var rejected *client.ServerError
	var dial *net.OpError
	switch {
	case errors.As(err, &rejected):
		return rejected.Code == connect.CodeUnauthenticated.String() || rejected.Code == connect.CodePermissionDenied.String()
	case errors.As(err, &dial):
		return true
	}
	for _, e := range []error{client.ErrUnavailable, client.ErrOutcomeUnknown, context.DeadlineExceeded} {
		if errors.Is(err, e) {
			return true
		}
	}
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return true
	}
	return false
}

// notSent reports whether the connection was never made.
func notSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// failure is the JSON form of an error.
type failure struct {
	Error string `json:"error"`
	Hint  string `json:"hint,omitempty"`
	Code  int    `json:"code"`
	// Tail is the next sequence number to try after a mismatch. First and Tail are the valid range after a range error.
	Tail  *position `json:"tail,omitempty"`
	First *position `json:"first,omitempty"`
	// FencingToken is the installed one, when another was presented.
	FencingToken *string `json:"fencing_token,omitempty"`
	// Outcome reports whether a write may have happened.
	Outcome string `json:"outcome,omitempty"`
	// Appended is what was acknowledged before the error.
	Appended *appended `json:"appended,omitempty"`
	// InDoubt are the lines that may or may not be stored.
	InDoubt *lineRange `json:"in_doubt,omitempty"`
}

func failureOf(err error, code int) failure {
	f := failure{Error: err.Error(), Code: code}
	var seq *client.SequenceError
	var fenced *client.FenceError
	var outside *client.RangeError
	var part *partialError
	switch {
	case errors.As(err, &seq):
		f.Tail, f.Outcome = new(positionOf(seq.Tail)), nova.NothingWritten
		if seq.Resent {
			f.Outcome = nova.OutcomeUnknown
		}
	case errors.As(err, &fenced):
		f.FencingToken, f.Outcome = &fenced.Installed, nova.NothingWritten
		if fenced.Resent {
			f.Outcome = nova.OutcomeUnknown
		}
	case errors.As(err, &outside):
		f.First, f.Tail = new(positionOf(outside.First)), new(positionOf(outside.Tail))
	case errors.Is(err, client.ErrOutcomeUnknown):
		f.Outcome = nova.OutcomeUnknown
	case errors.Is(err, client.ErrUnavailable), code == cli.ExitUsage && errors.As(err, &part):
		f.Outcome = nova.NothingWritten
	}
	if errors.As(err, &part) && part.done.Records > 0 {
		f.Appended = &part.done
	}
	if part != nil && part.inDoubt != nil {
		f.InDoubt, f.Outcome = part.inDoubt, nova.OutcomeUnknown
	}
	return f
}
