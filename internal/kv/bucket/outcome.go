package bucket

import (
	"errors"

	"github.com/typedfold/fold/runtime/kv"
)

// This file makes the error of a write match the one class that is true of it.

var (
	// ErrPartOfBatch is the cause of an unknown outcome if there are signs that only a part of a batch is stored.
	ErrPartOfBatch = errors.New("the server may have stored only a part of the batch")
	// ErrTooLarge matches the error of a message that exceeds a size limit of the server or of the bucket.
	ErrTooLarge = errors.New("message too large")
)

// NotWritten returns err as an error that also matches kv.ErrNotWritten.
func NotWritten(err error) error {
	if errors.Is(err, kv.ErrNotWritten) {
		return err
	}
	return notWritten{err}
}

type notWritten struct{ error }

func (e notWritten) Is(target error) bool { return target == kv.ErrNotWritten }
func (e notWritten) Unwrap() error        { return e.error }

// PartlyWritten returns err as the error of a call that has stored some of its writes, or may have. It matches
// kv.ErrOutcomeUnknown, and not kv.ErrNotWritten.
func PartlyWritten(err error) error { return reclassified{err, kv.ErrOutcomeUnknown} }

// Unclassified returns err without its class. It is for the failure of another write, which must not be taken for the caller's.
func Unclassified(err error) error {
	if errors.Is(err, kv.ErrNotWritten) || errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, kv.ErrConflict) {
		return reclassified{err, nil}
	}
	return err
}

// reclassified matches all that its error matches, except the classes other than its own.
type reclassified struct {
	error
	class error
}

func (e reclassified) Is(target error) bool {
	if target == kv.ErrNotWritten || target == kv.ErrOutcomeUnknown || target == kv.ErrConflict && e.class == nil {
		return target == e.class
	}
	return errors.Is(e.error, target)
}

func (e reclassified) As(target any) bool {
	_, notWritten := target.(**kv.NotWrittenError)
	return !notWritten && errors.As(e.error, target)
}
