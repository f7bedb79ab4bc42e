package reader

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// AtLeast returns l for a caller who knows that the tail has reached a number. Its Last asks again while the answer is older
// than that, as the answer of a replaced leader can be.
func AtLeast(l Log, tail uint64) Log { return atLeast{l, tail} }

type atLeast struct {
	Log
	tail uint64
}

func (l atLeast) Last(ctx context.Context) (jslog.Stored, error) {
	for wait := 10 * time.Millisecond; ; wait = min(2*wait, 500*time.Millisecond) {
		last, err := l.Log.Last(ctx)
		if err != nil || !endsBefore(last, l.tail) {
			return last, err
		}
		if backoff.Sleep(ctx, wait) != nil {
			return last, ctx.Err()
		}
	}
}

// Confirmed returns l for a read from start. Where the read's first record depends on the tail, its Last is at least as new
// as the tail that prove returns.
func Confirmed(l Log, start Start, prove func(context.Context) (uint64, error)) Log {
	return confirmed{l, start, prove}
}

type confirmed struct {
	Log
	start Start
	prove func(context.Context) (uint64, error)
}

func (l confirmed) Last(ctx context.Context) (jslog.Stored, error) {
	if l.start.Kind != FromTail {
		last, err := l.Log.Last(ctx)
		if err != nil || l.start.Kind == FromTime || !endsBefore(last, l.start.N) {
			return last, err
		}
	}
	tail, err := l.prove(ctx)
	if err != nil {
		return jslog.Stored{}, err
	}
	return AtLeast(l.Log, tail).Last(ctx)
}

// endsBefore reports whether the tail after a frame is below a number. A missing or damaged frame is left to boundsOf.
func endsBefore(s jslog.Stored, tail uint64) bool {
	if tail == 0 {
		return false
	}
	f, err := frame.Parse(s.Payload)
	return err == nil && f.After().Next < tail
}
