package natskv

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/kv"
)

// OutcomeUnknownError means that a write got no usable reply, so it may be stored, now or later. It matches
// kv.ErrOutcomeUnknown and wraps the cause.
type OutcomeUnknownError struct {
	Op  string
	Key string
	Err error
}

func (e *OutcomeUnknownError) Error() string {
	return fmt.Sprintf("%s %q: outcome unknown, it may or may not be stored: %v", e.Op, e.Key, e.Err)
}

func (e *OutcomeUnknownError) Is(target error) bool { return target == kv.ErrOutcomeUnknown }

func (e *OutcomeUnknownError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *OutcomeUnknownError) Hint() string {
	if denied, ok := errors.AsType[*PermissionError](e.Err); ok {
		return denied.Hint()
	}
	if errors.Is(e.Err, bucket.ErrPartOfBatch) {
		return hintStorage + "; then write what is missing, or repeat the fence; " +
			"to have batches refused whole, give every stream a size limit"
	}
	return "wait until NATS answers; the write can still be stored, so repeat it with the same condition, " +
		"and repeat Mutate or Transact only if its function skips a change that is already made"
}

// PermissionError is a publish or a subscription that the server denied. Subject is what was denied, Subscribe is true
// for a subscription, and Allow is the entry that the user's permissions lack. It matches nats.ErrPermissionViolation.
//
// To see denials, this package wraps the connection's error handler. The handler that was set is still called.
type PermissionError = natsperm.Error

// APIError is an error response from the JetStream API. Code is the HTTP-like status, ErrCode the JetStream error
// code, and Description the server's text.
type APIError struct {
	Code        int    `json:"code"`
	ErrCode     uint16 `json:"err_code"`
	Description string `json:"description"`
}

func (e *APIError) Error() string {
	return fmt.Sprintf("%s (%d, %d)", e.Description, e.Code, e.ErrCode)
}

func newAPIError(r *jsclient.Refusal) error { return jsclient.WithCode((*APIError)(r), r.ErrCode) }

// isMismatch reports whether a message was refused because a condition failed, or could not be checked yet.
func isMismatch(err error) bool {
	code := jsclient.Code(err)
	return code == jsclient.CodeWrongLastSeq || code == jsclient.CodeWrongLastSeqConstant ||
		code == jsclient.CodeLastSeqNotReady
}

// isOverloaded reports whether a message was refused because the stream's queue is full.
func isOverloaded(err error) bool {
	const tooManyRequests = 429
	api, ok := errors.AsType[*APIError](err)
	return ok && api.Code == tooManyRequests
}
