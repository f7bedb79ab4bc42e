package objects

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// Defaults of Options.
const (
	DefaultTimeout    = 30 * time.Second
	defaultStall      = 5 * time.Minute
	defaultAttempts   = 4
	defaultBackoff    = 200 * time.Millisecond
	defaultMaxBackoff = 5 * time.Second
	DefaultMaxPointer = 64 << 20
)

// Options set the timeouts, retries and limits of a Guarded. The zero value is ready to use.
type Options struct {
	// Timeout limits one attempt to open an object or to run an operation without a payload. 0
	// means DefaultTimeout.
	Timeout time.Duration
	// Stall limits the time without progress at either end of a transfer, and one attempt at
	// CleanUploads. A part of an upload counts as progress only when complete. 0 means 5 minutes.
	Stall time.Duration
	// Attempts is the maximum number of tries per operation. 0 means 4.
	Attempts int
	// Backoff is the wait after the first attempt. It doubles up to MaxBackoff, and each wait is shortened by up to a
	// half, at random. The defaults are 200 ms and 5 s.
	Backoff, MaxBackoff time.Duration
	// MaxPointer is the largest pointer in bytes; 0 is DefaultMaxPointer.
	MaxPointer int64
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	if o.Timeout < 0 || o.Stall < 0 || o.Backoff < 0 || o.MaxBackoff < 0 {
		return fmt.Errorf("objects: timeout %v, stall %v, backoff %v and max backoff %v must not be negative",
			o.Timeout, o.Stall, o.Backoff, o.MaxBackoff)
	}
	if o.Attempts < 0 || o.MaxPointer < 0 {
		return fmt.Errorf("objects: attempts %d and max pointer %d must not be negative", o.Attempts, o.MaxPointer)
	}
	if d := o.withDefaults(); d.Backoff > d.MaxBackoff {
		return fmt.Errorf("objects: backoff %v exceeds max backoff %v", d.Backoff, d.MaxBackoff)
	}
	return nil
}

func (o Options) withDefaults() Options {
	orDefault(&o.Timeout, DefaultTimeout)
	orDefault(&o.Stall, defaultStall)
	orDefault(&o.Attempts, defaultAttempts)
	orDefault(&o.Backoff, defaultBackoff)
	orDefault(&o.MaxBackoff, max(defaultMaxBackoff, o.Backoff))
	orDefault(&o.MaxPointer, DefaultMaxPointer)
	return o
}

func orDefault[T comparable](v *T, def T) {
	var zero T
	if *v == zero {
		*v = def
	}
}

// wait backs off after the n-th failed attempt, or until ctx is done.
func (o *Options) wait(ctx context.Context, n int) error {
	if backoff.Sleep(ctx, backoff.Shorten(backoff.Double(o.Backoff, n-1, o.MaxBackoff))) != nil {
		return context.Cause(ctx)
	}
	return nil
}
