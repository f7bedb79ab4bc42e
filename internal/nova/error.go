package nova

import (
	"errors"
	"fmt"
)

// Code classifies an Error. Its value is the "code" of the HTTP API.
type Code string

// The codes of an Error.
const (
	CodeFenced           Code = "fencing_token_mismatch"
	CodeMissed           Code = "seq_num_mismatch"
	CodeOutOfRange       Code = "out_of_range"
	CodeHistoryChanged   Code = "history_changed"
	CodeInvalid          Code = "invalid_argument"
	CodeTooLarge         Code = "too_large"
	CodeMediaType        Code = "unsupported_media_type"
	CodeMethod           Code = "method_not_allowed"
	CodeUnimplemented    Code = "unimplemented"
	CodeUnauthenticated  Code = "unauthenticated"
	CodePermissionDenied Code = "permission_denied"
	CodeNotFound         Code = "not_found"
	CodeExists           Code = "already_exists"
	CodeBusy             Code = "busy"
	CodeUnavailable      Code = "unavailable"
	CodeCanceled         Code = "canceled"
	CodeDeadline         Code = "deadline_exceeded"
	CodeDataLoss         Code = "data_loss"
	CodeInternal         Code = "internal"
)

// The outcomes of a failed write, as they appear in JSON.
const (
	NothingWritten = "nothing_written" // the write did not happen and never will
	OutcomeUnknown = "unknown"         // the write may have happened, or may still happen
)

// Error is a failed call. The same type passes from the leader through the node and the server to the client.
type Error struct {
	Code Code
	// Outcome is NothingWritten, OutcomeUnknown, or empty if the error makes no claim.
	Outcome string
	// Err is the cause. Clients receive its text.
	Err error

	Installed string   // CodeFenced: the installed token, or ""
	SeqNum    uint64   // CodeMissed, CodeOutOfRange: the requested sequence number
	Tail      Position // CodeMissed, CodeOutOfRange: the committed tail
	First     Position // CodeOutOfRange: the oldest retained record
}

func (e *Error) Error() string {
	switch {
	case e.Indefinite():
		return fmt.Sprintf("the outcome is unknown: %v", e.Err)
	case e.Code == CodeUnavailable && e.Outcome == NothingWritten:
		return fmt.Sprintf(TextNothingWas+"written: %v", e.Err)
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// Indefinite reports whether the outcome is OutcomeUnknown.
func (e *Error) Indefinite() bool { return e.Outcome == OutcomeUnknown }

// As returns the first *Error in err's chain if it has the code, and nil otherwise.
func As(err error, code Code) *Error {
	if e, ok := errors.AsType[*Error](err); ok && e.Code == code {
		return e
	}
	return nil
}

// Errorf returns an Error with a formatted cause.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Err: fmt.Errorf(format, args...)}
}

// NotWritten returns a CodeUnavailable error for a request that certainly changed nothing.
func NotWritten(cause error) *Error { return Unavailable(cause, false) }

// MaybeWritten returns a CodeUnavailable error for a write whose outcome is unknown.
func MaybeWritten(cause error) *Error { return Unavailable(cause, true) }

// Unavailable returns MaybeWritten(cause) if indefinite is set, and NotWritten(cause) otherwise.
func Unavailable(cause error, indefinite bool) *Error {
	e := &Error{Code: CodeUnavailable, Outcome: NothingWritten, Err: cause}
	if indefinite {
		e.Outcome = OutcomeUnknown
	}
	return e
}

// Fenced returns the error for a writer whose token is not the installed one, or whose session a fence has ended.
func Fenced(installed string) *Error {
	if installed == "" {
		return Errorf(CodeFenced, "fenced out: no fencing token is installed")
	}
	return &Error{Code: CodeFenced, Installed: installed, Err: fmt.Errorf("fenced out: the installed fencing token is %q", installed)}
}

// Missed returns the error for a conditional batch that expected another tail. Nothing of it was appended.
func Missed(match uint64, tail Position) *Error {
	return &Error{Code: CodeMissed, SeqNum: match, Tail: tail, Err: fmt.Errorf("match_seq_num %d missed: the tail is %d", match, tail.SeqNum)}
}

// HistoryChanged returns the error for a read that can't go on at next, because the stream has lost the record before.
func HistoryChanged(next uint64) *Error {
	return Errorf(CodeHistoryChanged, "the stream no longer has the record %d that was read: it has lost records, or was created again", next-1)
}

// OutOfRange returns the error for a record that was removed or is beyond the tail.
func OutOfRange(seq uint64, first, tail Position) *Error {
	cause := fmt.Errorf("record %d is out of range: the stream starts at %d and its tail is %d", seq, first.SeqNum, tail.SeqNum)
	return &Error{Code: CodeOutOfRange, SeqNum: seq, First: first, Tail: tail, Err: cause}
}

// A server's reason reaches a client only as text. Clients look for these parts of it, so they must not change.
const (
	// TextTooLarge is in the refusal of a batch that does not fit one message.
	TextTooLarge = "needs a NATS message of"
	// TextToken is in a refusal that is due to the client's token, and not to the server's NATS user.
	TextToken = "bearer token"
	// TextNothingWas is the common prefix of "nothing was written" and "nothing was appended".
	TextNothingWas = "nothing was "
)
