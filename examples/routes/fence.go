package main

import (
	"errors"

	"github.com/typedfold/fold/examples/routes/router"
	"github.com/typedfold/fold/runtime"
)

// fenceError adds a command-line hint to a write that the bucket's fence rejected.
type fenceError struct {
	err  error
	hint string
}

func (e *fenceError) Error() string { return "nothing was written: " + e.err.Error() }
func (e *fenceError) Unwrap() error { return e.err }
func (e *fenceError) Hint() string  { return e.hint }

// withFenceHint wraps a fencing error in a *fenceError, and returns other errors unchanged.
func withFenceHint(err error) error {
	const takeOver = "`fold fence " + router.Bucket + " TOKEN` with a fresh TOKEN takes over, and --fencing-token presents it"
	var out *runtime.FencedError
	switch {
	case errors.As(err, &out) && out.Installed == "":
		return &fenceError{err, "nobody owns the bucket: leave out --fencing-token, or own it: " + takeOver}
	case errors.As(err, &out) && out.Presented == "":
		return &fenceError{err, "if you own the bucket, pass its token with --fencing-token; otherwise: " + takeOver}
	case errors.As(err, &out):
		return &fenceError{err, "another writer has taken over; to take it back: " + takeOver}
	case errors.Is(err, runtime.ErrNoFence):
		return &fenceError{err, "`fold fence " + router.Bucket + " TOKEN` installs your TOKEN; run it before the first write"}
	}
	return err
}
