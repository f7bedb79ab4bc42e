package natskv

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/natsperm"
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
	return "wait until NATS answers; the write can still be stored, so repeat it with the same condition"
}

// PermissionError is a publish or a subscription that the server denied. Subject is what was denied, Subscribe is true
// for a subscription, and Allow is the entry that the user's permissions lack. It matches nats.ErrPermissionViolation.
//
// To see denials, this package wraps the connection's error handler. The handler that was set is still called.
type PermissionError = natsperm.Error

// APIError is an error response from the JetStream API. Code is the HTTP-like status and ErrCode the JetStream error
// code.
type APIError struct {
	Code        int    `json:"code"`
	ErrCode     uint16 `json:"err_code"`
	Description string `json:"description"`
}

func (e *APIError) Error() string {
	return fmt.Sprintf("%s (%d, %d)", e.Description, e.Code, e.ErrCode)
}

// JetStream error codes that this package handles.
const (
	codeAccountFull          = 10002
	codeStreamExists         = 10058
	codeStreamNotFound       = 10059
	codeConsumerNotFound     = 10014
	codeConsumerLimit        = 10026
	codeNoMessage            = 10037
	codeWrongLastSeq         = 10071
	codeLastSeqNotReady      = 10163
	codeWrongLastSeqConstant = 10164
	codeInsufficient         = 10023
	codeMessageTooLarge      = 10054
	codeStoreFailed          = 10077
	codeRollupRefused        = 10111
	codeMaxBytesRequired     = 10113
	codeSealed               = 10109
	codeDuplicateInFlight    = 10158
	codeTTLInvalid           = 10165
	codeTTLDisabled          = 10166
	codeBatchesOff           = 10174
	codeBatchIncomplete      = 10176
	codeBatchHeaderRefused   = 10177
	codeBatchTooLarge        = 10199
	codeDuplicateInBatch     = 10201
	codeTooManyBatches       = 10210
)

func apiCode(err error) uint16 {
	var api *APIError
	if errors.As(err, &api) {
		return api.ErrCode
	}
	return 0
}

// isMismatch reports whether a message was refused because a condition failed, or could not be checked yet.
func isMismatch(err error) bool {
	code := apiCode(err)
	return code == codeWrongLastSeq || code == codeWrongLastSeqConstant || code == codeLastSeqNotReady
}

// isOverloaded reports whether a message was refused because the stream's queue is full.
func isOverloaded(err error) bool {
	const tooManyRequests = 429
	api, ok := errors.AsType[*APIError](err)
	return ok && api.Code == tooManyRequests
}

// asBucketError adds the bucket's name to err, and maps "stream not found" to kv.ErrBucketNotFound.
func asBucketError(bucket string, err error) error {
	if apiCode(err) == codeStreamNotFound {
		return fmt.Errorf("bucket %q: %w", bucket, kv.ErrBucketNotFound)
	}
	if apiCode(err) == codeNoJetStream {
		return fmt.Errorf("bucket %q: %w; if another account exports the bucket, set the API prefix", bucket, err)
	}
	return fmt.Errorf("bucket %q: %w", bucket, err)
}

// isNoAnswer reports whether the server may have processed the request despite err.
func isNoAnswer(err error) bool {
	if denied, ok := errors.AsType[*PermissionError](err); ok {
		return denied.Subscribe // only the reply was denied
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, nats.ErrTimeout) ||
		errors.Is(err, nats.ErrConnectionClosed) || errors.Is(err, nats.ErrDisconnected) || isSocketError(err)
}

// isSocketError reports whether a write to the socket has failed. The socket may have taken the message.
func isSocketError(err error) bool { return errors.As(err, new(*net.OpError)) }

// lostError ends a watch that can be reopened. It matches kv.ErrWatchLost.
type lostError struct {
	bucket string
	why    string
	err    error
	// ofReplica is true if the error also matches bucket.ErrReplicaLost.
	ofReplica bool
}

func (e *lostError) Error() string {
	if e.err != nil {
		return fmt.Sprintf("bucket %q: watch lost: %s: %v", e.bucket, e.why, e.err)
	}
	return fmt.Sprintf("bucket %q: watch lost: %s", e.bucket, e.why)
}

func (e *lostError) Is(target error) bool {
	return target == kv.ErrWatchLost || e.ofReplica && target == bucket.ErrReplicaLost
}

func (e *lostError) Unwrap() error { return e.err }

// checkCommand returns a call of fold bucket check for a stream's bucket, in backquotes.
func (a api) checkCommand(stream string, flags ...string) string {
	words := append([]string{"fold bucket check", strings.TrimPrefix(stream, streamPrefix)}, flags...)
	words = append(words, jsapi.Flags(a.prefix)...)
	return "`" + strings.Join(words, " ") + "`"
}

// fixCommand returns the command that gives the bucket a setting, in backquotes.
func (b *Bucket) fixCommand(flag string) string {
	return b.api.checkCommand(b.stream, "--fix", flag) + b.createKeyValueWarning()
}

// editWarning returns a clause for a hint that edits the bucket with another tool, which does not warn as fold does.
func (b *Bucket) editWarning() string {
	if s := b.settings.Load(); s == nil || !jsapi.EditChangesCreated(s.StreamInfo) {
		return ""
	}
	return "; upgrade the server first, since " + jsapi.EditRisk
}

// createKeyValueWarning returns a clause for a hint that changes the bucket's settings. It is empty for a bucket with batches,
// for which CreateKeyValue of nats.go fails already.
func (b *Bucket) createKeyValueWarning() string {
	if s := b.settings.Load(); s != nil && s.Config.AllowAtomicPublish {
		return ""
	}
	return " (a service that calls CreateKeyValue with the old settings will then not start, so have it call KeyValue)"
}
