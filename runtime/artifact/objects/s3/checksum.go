package s3

import (
	"errors"
	"fmt"
	"net/http"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

// ChecksumError reports that an upload was rejected, probably because the service does not support
// the checksum headers or trailers that the AWS SDK sends by default. There is no standard error
// code for this, so the cause may differ.
type ChecksumError struct{ Err error }

func (e *ChecksumError) Error() string {
	return "the service refused an upload with a checksum: " + e.Err.Error()
}

func (e *ChecksumError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *ChecksumError) Hint() string {
	const hint = "if the service lacks checksums, add the parameter request_checksum_calculation=when_required to the store's URL"
	if errors.Is(e.Err, objects.ErrDenied) {
		return "check the credentials; " + hint
	}
	return hint
}

// checksumRefusal returns err as a *ChecksumError, or nil if it is not one.
func checksumRefusal(err error) error {
	var answer *awshttp.ResponseError
	if !errors.As(err, &answer) || answer.Response == nil || answer.Response.Response == nil || answer.Response.Request == nil {
		return nil
	}
	sent := answer.Response.Request.Header
	if sent.Get("X-Amz-Trailer")+sent.Get("X-Amz-Sdk-Checksum-Algorithm")+sent.Get("X-Amz-Checksum-Algorithm") == "" {
		return nil
	}
	code := ""
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		code = api.ErrorCode()
	}
	switch status := answer.HTTPStatusCode(); {
	case status == http.StatusNotImplemented || code == "NotImplemented":
		if sent.Get("If-Match")+sent.Get("If-None-Match") == "" { // else objects.SelfTest finds the cause
			return &ChecksumError{fmt.Errorf("%w: %w", objects.ErrNotImplemented, err)}
		}
	case code == "SignatureDoesNotMatch":
		return &ChecksumError{fmt.Errorf("%w: %w", objects.ErrDenied, err)}
	case status == http.StatusBadRequest && codes[code] == nil, status == http.StatusLengthRequired:
		return &ChecksumError{err}
	}
	return nil
}
