package jsclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/kv"
)

// JetStream error codes that the adapter handles.
const (
	CodeAccountFull          = 10002
	CodeStreamExists         = 10058
	CodeStreamNotFound       = 10059
	CodeConsumerNotFound     = 10014
	CodeConsumerLimit        = 10026
	codeNoMessage            = 10037
	CodeWrongLastSeq         = 10071
	CodeLastSeqNotReady      = 10163
	CodeWrongLastSeqConstant = 10164
	CodeInsufficient         = 10023
	CodeMessageTooLarge      = 10054
	CodeNotClustered         = 10074
	CodeStoreFailed          = 10077
	CodeRollupRefused        = 10111
	CodeMaxBytesRequired     = 10113
	CodeSealed               = 10109
	CodeDuplicateInFlight    = 10158
	CodeTTLInvalid           = 10165
	CodeTTLDisabled          = 10166
	CodeBatchesOff           = 10174
	CodeBatchIncomplete      = 10176
	CodeBatchHeaderRefused   = 10177
	CodeBatchTooLarge        = 10199
	CodeDuplicateInBatch     = 10201
	CodeTooManyBatches       = 10210
)

// Refusal holds the "error" field of a JetStream response. Package natskv converts it to an APIError, which this
// package can't import.
type Refusal struct {
	Code        int    `json:"code"`
	ErrCode     uint16 `json:"err_code"`
	Description string `json:"description"`
}

type codedError struct {
	error
	code uint16
}

func (e *codedError) Unwrap() error { return e.error }

// WithCode wraps err, so that Code finds its JetStream error code.
func WithCode(err error, code uint16) error { return &codedError{err, code} }

// Code returns the JetStream error code of err, or 0.
func Code(err error) uint16 {
	if e, ok := errors.AsType[*codedError](err); ok {
		return e.code
	}
	return 0
}

// AsBucketError adds the bucket's name to err, and maps "stream not found" to kv.ErrBucketNotFound.
func AsBucketError(bucket string, err error) error {
	if Code(err) == CodeStreamNotFound {
		return fmt.Errorf("bucket %q: %w", bucket, kv.ErrBucketNotFound)
	}
	if Code(err) == codeNoJetStream {
		return fmt.Errorf("bucket %q: %w; if another account exports the bucket, set the API prefix", bucket, err)
	}
	return fmt.Errorf("bucket %q: %w", bucket, err)
}

// IsNoAnswer reports whether the server may have processed the request despite err.
func IsNoAnswer(err error) bool {
	if denied, ok := errors.AsType[*natsperm.Error](err); ok {
		return denied.Subscribe // only the reply was denied
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		errors.Is(err, nats.ErrTimeout) || errors.Is(err, nats.ErrConnectionClosed) ||
		errors.Is(err, nats.ErrDisconnected) || IsSocketError(err)
}

// IsSocketError reports whether a write to the socket has failed. The socket may have taken the message.
func IsSocketError(err error) bool { return errors.As(err, new(*net.OpError)) }

// CheckCommand returns a call of fold bucket check for a stream's bucket, in backquotes.
func (a API) CheckCommand(stream string, flags ...string) string {
	words := append([]string{"fold bucket check", strings.TrimPrefix(stream, StreamPrefix)}, flags...)
	words = append(words, jsapi.Flags(a.Prefix)...)
	return "`" + strings.Join(words, " ") + "`"
}
